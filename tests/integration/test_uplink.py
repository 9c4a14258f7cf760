"""The device's uplink on a real broker, and schema negotiation with the hub."""

import asyncio
import json
import os
import signal

import pytest
from msgspec.structs import replace

from edge import envelope, names, topics
from edge.documents import schemas
from edge.documents.schemas import SCHEMA_VERSION_BY_FEATURE, SchemaFeature
from edge.events import details
from edge.model import Held, ReplicaStatus, SystemInfo
from edge.mqtt import compression
from netmesh import addresses, netlink
from node.device import journal
from tests.support import builders
from tests.support.broker_site import (
    DAY,
    FLEET,
    HOST,
    TIMEOUT,
    eventually,
    long_lived_site,
    messages,
    online,
    running,
)
from tests.support.links import N1, linked

READS = topics.reads(FLEET)
REPORT = topics.report(FLEET, names.NodeName("n1"))
EVENT = topics.event(FLEET, names.NodeName("n1"))
STATUS = topics.status(FLEET, names.NodeName("n1"))


async def test_report_uses_the_schema_that_the_hub_announces(tmp_path, monkeypatch):
    restarts_field = SchemaFeature(ReplicaStatus, "restarts")
    monkeypatch.setitem(SCHEMA_VERSION_BY_FEATURE, restarts_field, schemas.newest_schema())
    status = builders.status("web/web.1", restarts=4)
    site = long_lived_site(tmp_path)

    async def told() -> int:
        """Send a report and return the restart count that the hub receives."""
        assert await link.send_report(builders.report(N1, replicas=(status,)))
        ((_, payload),) = await messages(hub, 1)
        return builders.decode_unverified(payload)[0].replicas[0].restarts

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site) as link,
    ):
        # The broker is on loopback, so the link must report an address that neighbours can use.
        assert link.local_ip_address in (
            addresses.external_addresses(netlink.read_network_state()) or (HOST,)
        )
        assert await told() == 0
        for notice, restarts in (
            (schemas.encode_schema_announcement(schemas.newest_schema()), 4),
            (b"", 0),
        ):
            link.report_due.clear()
            await hub.publish(READS, notice, retain=True)
            await asyncio.wait_for(link.report_due.wait(), TIMEOUT)
            assert await told() == restarts


async def test_reports_are_compressed_only_while_the_hub_allows_it(tmp_path):
    """A downgraded hub replaces the announcement that its broker has retained."""
    site = long_lived_site(tmp_path)
    work = asyncio.Event()

    async def announce(*, can_decompress: bool) -> None:
        number = schemas.OLDEST_SCHEMA
        notice = schemas.encode_schema_announcement(number, can_decompress=can_decompress)
        work.clear()
        assert await hub.publish(READS, notice)
        assert await hub.publish(topics.soon(FLEET), b"{}")  # arrives after the announcement
        await asyncio.wait_for(work.wait(), TIMEOUT)

    async def is_compressed(seq: int) -> bool:
        assert await link.send_report(builders.report(N1, seq, address=str(seq)))
        ((_, payload),) = await messages(hub, 1)
        assert builders.decode_unverified(compression.decompress(payload))[0].seq == seq
        return payload.startswith(compression.MARKER)

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site, on_work=work.set) as link,
    ):
        assert not await is_compressed(1)
        await announce(can_decompress=True)
        assert await is_compressed(2)
        await announce(can_decompress=False)
        assert link.is_report_required
        assert not await is_compressed(3)
        await announce(can_decompress=True)
        link.reconnected.clear()
        await link.reconnect()
        await eventually(link.reconnected.is_set)
        assert not await is_compressed(4)


async def test_duplicate_report_is_not_sent(tmp_path, monkeypatch):
    monkeypatch.setattr("node.uplink.hub_connection.DUPLICATE_REPORT_WINDOW", DAY)
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site) as link,
    ):
        for seq, replicas in enumerate(((), (), (builders.status("web/web.1"),)), start=1):
            assert await link.send_report(builders.report(N1, seq, replicas=replicas))
        received = await messages(hub, 2)
        assert [builders.decode_unverified(data)[0].seq for _, data in received] == [1, 3]


async def test_system_is_sent_only_after_a_change_or_a_request(tmp_path):
    site = long_lived_site(tmp_path)
    old, new = SystemInfo(kernel="6.1"), SystemInfo(kernel="6.12")

    async def sent(seq: int, system: SystemInfo) -> SystemInfo | None:
        assert await link.send_report(builders.report(N1, seq, address=str(seq), system=system))
        ((_, payload),) = await messages(hub, 1)
        return builders.decode_unverified(payload)[0].system

    async def publish(topic: str, payload: bytes) -> None:
        link.report_due.clear()
        await hub.publish(topic, payload)
        await asyncio.wait_for(link.report_due.wait(), TIMEOUT)

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site) as link,
    ):
        systems = [await sent(*each) for each in enumerate((old, old, new, new), start=1)]
        assert systems == [old, None, new, None]
        await publish(topics.wanted(FLEET, names.NodeName("n1")), b'{"streams":[]}')
        assert await sent(5, new) == new


async def test_device_is_offline_until_it_has_reconnected(tmp_path):
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), STATUS) as hub,
        linked(site) as link,
    ):
        link.reconnected.clear()
        await link.reconnect()
        await eventually(link.reconnected.is_set)
        await link.announce_online()
        states = [json.loads(payload)["state"] for _, payload in await messages(hub, 2)]
        assert states == ["offline", "online"]


async def test_reconnects_although_the_disk_cannot_read_the_certificate(tmp_path):
    site = long_lived_site(tmp_path)
    async with running(site.mosquitto()), linked(site) as link:
        link.agent.device.certificate.unlink()
        link.agent.device.certificate.symlink_to("/proc/self/mem")  # reading it fails with EIO
        link.reconnected.clear()
        await link.reconnect()
        await eventually(link.reconnected.is_set)


async def next_event(link, hub) -> dict[str, object]:
    """Send the events, and return the next one at the hub."""
    await link.send_events()
    ((_, payload),) = await messages(hub, 1)
    return json.loads(payload)


async def test_events_are_sent_with_their_fields_on_connecting(tmp_path):
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        link.agent.emit_event("takeover", "web/web.1", "n2 is dead", peer="n2", term=2)
        await link.announce_online()
        assert not link.agent.journal.unsent_events()
        assert (await next_event(link, hub))["peer"] == "n2"


@pytest.mark.parametrize(("can_decompress", "sizes"), [(True, [25, 5]), (False, [1] * 30)])
async def test_events_are_batched_only_if_the_hub_allows_it(tmp_path, can_decompress, sizes):
    site = long_lived_site(tmp_path)
    number = schemas.newest_schema()
    notice = schemas.encode_schema_announcement(number, can_decompress=can_decompress)
    texts = [f"{each} {'x' * 900}" for each in range(30)]
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        link.report_due.clear()
        await hub.publish(READS, notice, retain=True)
        await asyncio.wait_for(link.report_due.wait(), TIMEOUT)
        for text in texts:
            link.agent.emit_event("failed", "web/web.1", text)
        await link.send_events()
        assert not link.agent.journal.unsent_events()
        received = await messages(hub, len(sizes))
    batches = [details.split_batch(compression.decompress(payload)) for _, payload in received]
    assert list(map(len, batches)) == sizes
    assert [json.loads(each)["text"] for batch in batches for each in batch] == texts


async def test_sent_events_are_not_sent_again_after_a_power_cut(tmp_path):
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        link.agent.emit_event("started", "n1", "edge-node started")
        await next_event(link, hub)
        assert not journal.load(link.agent.journal.path).unsent_events()


async def test_only_a_change_of_hubs_needs_a_new_connection(tmp_path):
    """Reconnecting ends all remote calls. A new operator's documents still take effect."""
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), EVENT) as hub,
        linked(site) as link,
    ):
        ledger = link.agent.ledger
        early = builders.signed(builders.deployment(), builders.signing_key("new"))
        desired = topics.desired(FLEET, names.NodeName("n1"))
        await hub.publish(desired, envelope.bundle([early]), retain=True)
        await eventually(lambda: bool(link.agent.intake.refusals))
        trust = replace(ledger.trust, version=2, operators=(builders.operator("new"),))
        await hub.publish(topics.trust(FLEET), envelope.bundle([builders.signed(trust)]))
        await eventually(lambda: ledger.trust.version == 2)
        assert not link.needs_reconnect
        await eventually(lambda: "web" in ledger.deployments)
        moved = replace(trust, version=3, hubs=(builders.hub_site(broker=f"mqtts://{HOST}:1"),))
        link.receive_documents(envelope.bundle([builders.signed(moved)]))
        assert link.needs_reconnect


async def test_deploy_announcement_wakes_podman(tmp_path):
    site, woken = long_lived_site(tmp_path), asyncio.Event()
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site, on_work=woken.set),
    ):
        while not woken.is_set():  # until the device has subscribed
            await hub.publish(topics.soon(FLEET), b"{}", qos=0)
            await asyncio.sleep(0.05)


async def test_neither_a_report_nor_the_will_follows_the_status_of_a_shutdown(tmp_path):
    site = long_lived_site(tmp_path)
    async with running(site.mosquitto()):
        async with linked(site) as link:
            await link.announce_offline(is_shut_down=True)
            assert not await link.send_report(builders.report(N1))
        async with online(site.settings(site.hub()), STATUS) as hub:
            ((_, payload),) = await messages(hub, 1)
    assert json.loads(payload) == {"state": "offline", "is_shut_down": True}


async def test_a_device_that_stops_does_not_wait_for_a_silent_broker(tmp_path):
    """Otherwise a restart just after a lost connection would take half a minute."""
    site = long_lived_site(tmp_path)
    async with running(site.mosquitto()) as mosquitto, linked(site) as link:
        os.kill(mosquitto.pid, signal.SIGSTOP)
        try:
            # A broker has 15 s for each answer before it is given up.
            await asyncio.wait_for(link.announce_offline(), 14)
        finally:
            os.kill(mosquitto.pid, signal.SIGCONT)


async def test_a_repeated_heartbeat_does_not_change_the_clock_offset(tmp_path):
    """After it reconnects to the broker, the hub publishes its last heartbeat again."""
    site, work = long_lived_site(tmp_path), asyncio.Event()

    async def publish(seq, at):
        beacon = builders.signed(builders.beacon(seq, at=at))
        work.clear()
        assert await hub.publish(topics.beacon(FLEET), envelope.bundle([beacon]))
        assert await hub.publish(topics.soon(FLEET), b"{}")  # arrives after the heartbeat
        await asyncio.wait_for(work.wait(), TIMEOUT)

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site, on_work=work.set) as link,
    ):
        await publish(1, builders.NOW + 3)
        assert link.clock_offset == 3
        link.agent.device = replace(link.agent.device, clock=lambda: builders.NOW + 228)
        await publish(1, builders.NOW + 3)
        assert link.clock_offset == 3
        await publish(2, builders.NOW + 230)
        assert link.clock_offset == 2


@pytest.mark.parametrize("count", [1900, 3000])
async def test_oversized_report_is_shortened_to_what_the_hub_accepts(tmp_path, count):
    names = [f"deployment/a-preview-of-branch-{number}" for number in range(count)]
    needed = {"deployment/web", "trust"}
    digest = builders.digest(builders.deployment())
    held = tuple(Held(stream=each, version=1, digest=digest) for each in (*names, *needed))
    report = builders.report(N1, held=held, replicas=(builders.status("web/web.1"),))
    site = long_lived_site(tmp_path)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), REPORT) as hub,
        linked(site) as link,
    ):
        assert await link.send_report(report)
        ((_, payload),) = await messages(hub, 1)
        received = builders.decode_unverified(payload)[0]
        assert received.replicas == report.replicas
        assert needed <= {each.stream for each in received.held}
        assert not await link.send_report(builders.report(N1, 2, address="x" * 1000))
