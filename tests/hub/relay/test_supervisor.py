"""The relay's supervisor, and the events for relay links between sites."""

import asyncio

from edge.documents.voices import Door
from hub.relay import supervisor
from tests.support import builders, offline_hub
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


async def test_sites_are_scanned_after_a_new_plan_but_not_after_a_report(tmp_path, monkeypatch):
    """A scan of all sites for each report takes quadratic time."""
    scans = []
    monkeypatch.setattr(supervisor, "gateway_keys_by_port", scans.append)
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer, asyncio.TaskGroup() as group:
        await offline_hub.adopt_and_enrol(writer, N1)
        task = group.create_task(supervisor.run(writer, print))
        await asyncio.sleep(0)
        offline_hub.report(writer, N1)
        await asyncio.sleep(0)
        assert N1.id in writer.state.reports
        assert len(scans) == 1
        await writer.run_scheduler()
        await asyncio.sleep(0)
        assert writer.state.ledger.plans
        assert len(scans) == 2
        task.cancel()
