"""What the hub tells of the relay."""

from edge.documents.voices import Door
from hub.relay import supervisor
from tests.support import builders
from tests.support.builders import Device

N1, N2 = Device("n1"), Device("n2")
PORT = 8500


def test_two_sites_that_hear_each_other_are_told_once():
    """And so are those that do not any more."""
    door = Door(site="lab", by=N1.id, device=N2.id, number=2, port=PORT)
    ledger = builders.ledger_of(builders.enrolled(N1, N2))
    plan = builders.plan(N1, doors=(door,))
    ledger.others[type(plan)] = {"home": plan}
    heard, none = frozenset({PORT}), frozenset()
    ((text, parts),) = supervisor.link_events(ledger, none, heard)
    assert (text, parts["site"]) == ("relay link to site lab is up", "home")
    ((text, _),) = supervisor.link_events(ledger, heard, none)
    assert text.endswith("is down")
    assert list(supervisor.link_events(ledger, heard, heard)) == []
