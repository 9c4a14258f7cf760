"""What root says next is the document before with one thing changed."""

import pytest

from edge.api.nodes import NodeRow
from edge.ctl.fleet import trust_chain
from edge.documents import Scope
from edge.errors import ConfigError
from edge.trust import hubkeys
from edge.trust.hubkeys import HubKeys
from tests.support import builders as a
from tests.support.trials import reason

OTHER = a.operator("anna")


def test_the_first_document_names_one_operator_and_no_hub():
    """And everyone accepts it."""
    made = trust_chain.initial_document(a.FLEET, a.ROOT.public, a.operator(), a.NOW)
    assert (made.version, made.hubs) == (1, ())
    assert reason(made, a.empty_ledger()) == "accepted"


def test_a_hub_takes_the_place_of_the_one_before():
    """With its certificate authority."""
    other = a.hub_site(url="https://other:8443")
    made = trust_chain.with_hub(a.trusted(), other, "PEM", 2, a.NOW)
    assert (made.version, made.hubs, made.ca) == (2, (other,), "PEM")
    assert made.operators == a.trusted().operators


def test_the_hubs_keys_are_signed_along():
    """Once: the next time they take the place of those before."""
    keys = HubKeys(sign=a.HUB.seed, ca=bytes(32))
    first = trust_chain.with_keys(a.trusted(ca="PEM\n"), keys, 2, a.NOW)
    second = trust_chain.with_keys(first, keys, 3, a.NOW)
    for made in (first, second):
        assert hubkeys.ca_certificate(made.ca) == "PEM\n"
        assert made.ca.count(hubkeys.PEM_BEGIN) == 1
        assert hubkeys.unseal(made.ca, a.ROOT) == keys


def test_an_operator_is_added():
    """The others stay."""
    made = trust_chain.with_operator(a.trusted(), OTHER, 2, a.NOW)
    assert [each.name for each in made.operators] == ["anna", "operator"]
    assert reason(made, a.ledger_of([a.signed(a.trusted())])) == "accepted"


def test_an_operator_of_the_same_name_is_renewed():
    """A later end, a narrower scope, another key."""
    limited = a.operator("operator", scope=Scope(name="north", sites=("north",)))
    made = trust_chain.with_operator(a.trusted(), limited, 2, a.NOW)
    assert made.operators == (limited,)


def test_a_key_has_one_name():
    """A second name would hide who signed."""
    twin = a.operator("anna", key=a.OPERATOR.public)
    with pytest.raises(ConfigError, match="'operator' has that key"):
        trust_chain.with_operator(a.trusted(), twin, 2, a.NOW)


def test_an_operator_is_removed():
    """By name."""
    two = trust_chain.with_operator(a.trusted(), OTHER, 2, a.NOW)
    assert trust_chain.without_operator(two, "anna", 3, a.NOW).operators == (a.operator(),)


@pytest.mark.parametrize(
    ("name", "said"), [("nobody", "no such operator"), ("operator", "add that first")]
)
def test_the_last_one_stays_and_a_stranger_is_not_there(name, said):
    """A fleet without operators could never be changed again but by root."""
    with pytest.raises(ConfigError, match=said):
        trust_chain.without_operator(a.trusted(), name, 2, a.NOW)


def row(name: str, schema: int, state: str = "ready") -> NodeRow:
    """A device that reads this schema number."""
    return NodeRow(name=name, id="", site="", labels={}, state=state, schema=schema)


def test_reaching_the_host_waits_for_all_who_could_not_read_it():
    """They are named. Who is revoked needs no word of root."""
    others = [row("n1", 2), row("n2", 1, "revoked"), row("n3", 0)]
    trust_chain.check_host_scope_supported(2, others)
    with pytest.raises(ConfigError, match="--host: the hub would"):
        trust_chain.check_host_scope_supported(1, others)
    with pytest.raises(ConfigError, match="--host: n4, n5 would"):
        trust_chain.check_host_scope_supported(2, [*others, row("n4", 1), row("n5", 1, "offline")])
