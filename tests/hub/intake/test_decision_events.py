"""The events for scheduling decisions and accepted documents."""

from msgspec.structs import replace

from edge.documents.voices import Door
from edge.trust import judge
from hub.intake import decision, decision_events
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import NOW, signed
from tests.support.intake import N1, N2, decide_and_apply, state

WEB = builders.deployment()


def accept(hub_state: HubState, *documents) -> None:
    """Sign documents and add them to the state."""
    for each in documents:
        hub_state.add_document(judge(signed(each), hub_state.ledger, NOW))


def next_events(hub_state: HubState, kind: str) -> list[decision_events.PendingEvent]:
    """Return the next decision's events of one kind."""
    events = decision_events.scheduling_events(
        hub_state, decision.compute_scheduling_decision(hub_state, NOW)
    )
    return [each for each in events if each.kind == kind]


def test_placed_event_names_the_device_rule_and_cause():
    """`edgectl why` shows these."""
    (event,) = next_events(state(signed(WEB)), "placed")
    assert event.subject == "web/web.1"
    assert event.text == "scheduled on n1: fewest replicas among the devices"
    assert (event.parts["node"], event.parts["term"]) == ("n1", 1)
    assert event.parts["cause"] == "deployment/web 1"


def test_no_placed_event_for_a_replica_that_stays():
    hub_state = state(signed(WEB))
    decide_and_apply(hub_state)
    assert next_events(hub_state, "placed") == []
    accept(hub_state, builders.deployment(version=2))
    assert next_events(hub_state, "placed") == []


def test_move_event_names_the_previous_device_and_the_reason():
    hub_state = state(signed(WEB))
    decide_and_apply(hub_state)
    accept(hub_state, builders.node(N1, version=2, scheduling="drained"))
    (event,) = next_events(hub_state, "placed")
    assert (event.parts["peer"], event.parts["node"]) == ("n1", "n2")
    assert event.text == "scheduled on n2: n1 is drained"


def test_unplaced_event_is_emitted_once():
    nowhere = builders.workload(require={"gpu": "1"})
    hub_state = state(signed(builders.deployment(workloads=(nowhere,))))
    (event,) = next_events(hub_state, "unplaced")
    assert "needs label gpu=1" in event.text
    decide_and_apply(hub_state)
    assert next_events(hub_state, "unplaced") == []


def test_accepted_event_names_the_operator():
    hub_state = state(signed(WEB))
    (event,) = decision_events.accepted_document_events(hub_state.ledger, [WEB])
    assert event.subject == "deployment/web"
    assert event.parts == {"version": 1, "operator": "operator"}


def test_assigned_event_has_a_node_field_only_for_a_single_device():
    assignments = [builders.assignment(each) for each in (N1, N2)]
    (both,) = decision_events.signed_document_events(assignments)
    assert (both.subject, both.parts) == ("n1, n2", {})
    (one,) = decision_events.signed_document_events(assignments[:1])
    assert one.parts == {"node": "n1"}


def test_gateway_event_is_emitted_once_per_change():
    gateway = Door(site="lab", by=N1.id, device=N2.id, number=2, port=8500)
    ledger = builders.ledger_of(builders.enrolled(N1, N2))
    here = builders.plan(N1, doors=(gateway,))
    there = replace(here, site="lab", doors=(replace(gateway, site="home"),))
    (event,) = decision_events.gateway_change_events(ledger, [here, there])
    assert (event.subject, event.parts["peer"]) == ("home", "n2")
    assert event.text == "linked to site lab via the hub's relay (gateway devices n1, n2)"
    ledger.others[type(here)] = {"home": here}
    assert list(decision_events.gateway_change_events(ledger, [here])) == []
    (event,) = decision_events.gateway_change_events(ledger, [replace(here, doors=())])
    assert event.text.startswith("no longer linked to site lab")
