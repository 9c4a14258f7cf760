"""A device's end of a real broker: it tells the hub what the hub can read."""

import asyncio
import json
import os
import signal
import time

import pytest
from msgspec.structs import replace

from edge import envelope, names, topics
from edge.documents import schemas
from edge.documents.schemas import FEATURE_SCHEMAS, SchemaFeature
from edge.model import ReplicaStatus
from netmesh import addresses, netlink
from tests.support import builders
from tests.support.broker_site import (
    DAY,
    FLEET,
    HOST,
    PATIENCE,
    BrokerSite,
    eventually,
    messages,
    online,
    running,
)
from tests.support.links import N1, linked

READS = topics.reads(FLEET)
REPORT = topics.report(FLEET, names.NodeName("n1"))
EVENT = topics.event(FLEET, names.NodeName("n1"))
NOTICE = schemas.encode_notice(schemas.FIRST_SCHEMA)
"""Of a new hub, while some device of its fleet is old."""
NOTICES = {
    "kept": (READS, NOTICE),
    "for one": (
        topics.wanted(FLEET, names.NodeName("n1")),
        b'{"streams":[],"schema":1,"hub":%d}' % schemas.newest_schema(),
    ),
}
DOCUMENTS = envelope.bundle([])


def lasting(folder):
    """A broker whose certificates hold by the clock of the device's documents, too."""
    site = BrokerSite(folder)
    end = max(time.time(), builders.NOW) + DAY
    site.window = replace(site.window, not_after=end)
    return site


async def test_a_report_says_what_the_hub_reads(tmp_path, monkeypatch):
    """The first release publishes no number, and refuses a report with more in it."""
    monkeypatch.setitem(FEATURE_SCHEMAS, SchemaFeature(ReplicaStatus, "restarts"), 2)
    status = builders.status("web/web.1", restarts=4)
    site = lasting(tmp_path)

    async def told() -> int:
        """How many restarts the hub hears of next."""
        assert await link.send_report(builders.report(N1, replicas=(status,)))
        ((_, payload),) = await messages(hub, 1)
        return builders.opened(payload)[0].replicas[0].restarts

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site) as link,
    ):
        # The broker is on this machine: neighbours are told where they reach it.
        assert link.address in (
            addresses.external_addresses(netlink.read_network_state()) or (HOST,)
        )
        assert await told() == 0
        for notice, restarts in ((schemas.encode_notice(schemas.newest_schema()), 4), (b"", 0)):
            link.report_due.clear()
            await hub.publish(READS, notice, retain=True)
            await asyncio.wait_for(link.report_due.wait(), PATIENCE)
            assert await told() == restarts


async def takeover_told(link, hub) -> dict[str, object]:
    """The next event, from a device that sends when its link asks, as daemons do."""
    while link.agent.journal.unsent():
        await asyncio.wait_for(link.report_due.wait(), PATIENCE)
        link.report_due.clear()
        await link.send_events()
    ((_, payload),) = await messages(hub, 1)
    return json.loads(payload)


@pytest.mark.parametrize("way", NOTICES)
async def test_events_keep_their_parts_for_a_hub_that_speaks_late(tmp_path, way):
    """A daemon that has just started and connected knows nothing of its hub."""
    site = lasting(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        link.agent.emit_event("takeover", "web/web.1", "n2 is dead", peer="n2", term=2)
        await link.announce_online()
        assert link.agent.journal.unsent()
        await hub.publish(*NOTICES[way], retain=True)
        assert (await takeover_told(link, hub))["peer"] == "n2"


async def test_a_hub_that_does_not_say_what_it_reads_is_told_no_parts(tmp_path):
    """Each connection shows that anew: hubs are upgraded while devices run."""
    site = lasting(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        link.notice_timeout = 0.1
        link.agent.emit_event("takeover", "web/web.1", "n2 is dead", peer="n2", term=2)
        await hub.publish(topics.trust(FLEET), DOCUMENTS, retain=True)
        told = await takeover_told(link, hub)
        assert told.keys() == {"at", "kind", "subject", "text"}

        link.notice_timeout = PATIENCE
        link.reconnected.clear()
        await link.reconnect()
        await eventually(link.reconnected.is_set)
        link.agent.emit_event("takeover", "web/web.2", "n3 is dead", peer="n3", term=2)
        await link.announce_online()
        await hub.publish(READS, NOTICE, retain=True)
        assert (await takeover_told(link, hub))["peer"] == "n3"


async def test_work_that_is_only_announced_wakes_podman(tmp_path):
    """While an operator's program still reads and signs."""
    site, woken = lasting(tmp_path), asyncio.Event()
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site, on_work=woken.set),
    ):
        while not woken.is_set():  # until the device has subscribed
            await hub.publish(topics.soon(FLEET), b"{}", qos=0)
            await asyncio.sleep(0.05)


async def test_a_device_that_stops_does_not_wait_for_a_silent_broker(tmp_path):
    """Or a restart just after the line was cut would take half a minute."""
    site = lasting(tmp_path)
    async with running(site.mosquitto()) as mosquitto, linked(site) as link:
        os.kill(mosquitto.pid, signal.SIGSTOP)
        try:
            # A broker has 15 s for each answer before it is given up.
            await asyncio.wait_for(link.announce_offline(), 14)
        finally:
            os.kill(mosquitto.pid, signal.SIGCONT)
