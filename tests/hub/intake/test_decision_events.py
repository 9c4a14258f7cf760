"""What people are told of a decision: which device, by which rule, by whose order."""

from msgspec.structs import replace

from edge.documents.voices import Door
from edge.trust import judge
from hub.intake import decision, decision_events
from hub.store.state import HubState
from tests.hub.intake.test_decision import N1, N2, carry_out, state
from tests.support import builders
from tests.support.builders import NOW, signed

WEB = builders.deployment()


def take(made: HubState, *documents) -> None:
    """Have operators sign something."""
    for each in documents:
        made.add_document(judge(signed(each), made.ledger, NOW))


def news(made: HubState, kind: str) -> list[decision_events.PendingEvent]:
    """What the next decision tells of one kind."""
    found = decision_events.for_decision(made, decision.decide(made, NOW))
    return [each for each in found if each.kind == kind]


def test_a_replica_is_told_with_its_device_rule_and_order():
    """That is what `edgectl why` answers with."""
    (told,) = news(state(signed(WEB)), "placed")
    assert told.subject == "web/web.1"
    assert told.text == "scheduled on n1: fewest replicas among the devices"
    assert (told.parts["node"], told.parts["term"]) == ("n1", 1)
    assert told.parts["cause"] == "deployment/web 1"


def test_what_stays_where_it_is_is_not_told_again():
    """A newer version alone gives nothing another device."""
    made = state(signed(WEB))
    carry_out(made)
    assert news(made, "placed") == []
    take(made, builders.deployment(version=2))
    assert news(made, "placed") == []


def test_a_move_says_who_had_it_and_why_it_left():
    """Here an operator's word."""
    made = state(signed(WEB))
    carry_out(made)
    take(made, builders.node(N1, version=2, scheduling="drained"))
    (told,) = news(made, "placed")
    assert (told.parts["peer"], told.parts["node"]) == ("n1", "n2")
    assert told.text == "scheduled on n2: n1 is drained"


def test_what_finds_no_place_is_told_once():
    """Until it has one."""
    nowhere = builders.workload(require={"gpu": "1"})
    made = state(signed(builders.deployment(workloads=(nowhere,))))
    (told,) = news(made, "unplaced")
    assert "needs label gpu=1" in told.text
    carry_out(made)
    assert news(made, "unplaced") == []


def test_an_accepted_order_names_its_operator():
    """By the name that root gave the key."""
    made = state(signed(WEB))
    (told,) = decision_events.for_accepted(made.ledger, [WEB])
    assert told.subject == "deployment/web"
    assert told.parts == {"version": 1, "operator": "operator"}


def test_one_device_or_site_is_named_as_a_part():
    """Of several, the sentence has the first."""
    orders = [builders.assignment(each) for each in (N1, N2)]
    (both,) = decision_events.for_signed(orders)
    assert (both.subject, both.parts) == ("n1, n2", {})
    (one,) = decision_events.for_signed(orders[:1])
    assert one.parts == {"node": "n1"}


def test_how_two_sites_reach_each_other_is_told_once():
    """By the first of them; when it changes, and when it ends."""
    door = Door(site="lab", by=N1.id, device=N2.id, number=2, port=8500)
    ledger = builders.ledger_of(builders.enrolled(N1, N2))
    here = builders.plan(N1, doors=(door,))
    there = replace(here, site="lab", doors=(replace(door, site="home"),))
    (told,) = decision_events.for_gateways(ledger, [here, there])
    assert (told.subject, told.parts["peer"]) == ("home", "n2")
    assert told.text == "linked to site lab via the relay (gateways n1 and n2)"
    ledger.others[type(here)] = {"home": here}
    assert list(decision_events.for_gateways(ledger, [here])) == []
    (told,) = decision_events.for_gateways(ledger, [replace(here, doors=())])
    assert told.text.startswith("no longer linked to site lab")
