"""The events for relay links between sites."""

from edge.documents.voices import Door
from hub.relay import supervisor
from tests.support import builders
from tests.support.builders import Device

N1, N2 = Device("n1"), Device("n2")
PORT = 8500


def test_link_up_and_down_emit_one_event_each():
    gateway = Door(site="lab", by=N1.id, device=N2.id, number=2, port=PORT)
    ledger = builders.ledger_of(builders.enrolled(N1, N2))
    plan = builders.plan(N1, doors=(gateway,))
    ledger.others[type(plan)] = {"home": plan}
    active, none = frozenset({PORT}), frozenset()
    ((text, parts),) = supervisor.tunnel_state_events(ledger, none, active)
    assert (text, parts["site"]) == ("relay link to site lab is up", "home")
    ((text, _),) = supervisor.tunnel_state_events(ledger, active, none)
    assert text.endswith("is down")
    assert list(supervisor.tunnel_state_events(ledger, active, active)) == []
