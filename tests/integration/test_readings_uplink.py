"""Application metrics from a workload's socket, through a real broker, to their acknowledgement."""

import asyncio
import json
import time

import msgspec
import pytest

from edge import envelope, topics
from edge.model.metrics import AlertRule
from edge.telemetry.series import SeriesBatch, StoredBatches
from node.readings.service import ReadingsService
from node.settings import Settings
from node.telemetry.budget import BandwidthBudget
from node.telemetry.endpoint import CustomMetricsServer
from tests.support import builders
from tests.support.broker_site import FLEET, eventually, long_lived_site, messages, online, running
from tests.support.links import N1, linked
from tests.support.metrics_endpoint import OK, post, serving, workload_folder

pytestmark = pytest.mark.long


def receive(agent, *documents):
    assert agent.receive(envelope.bundle([builders.signed(each) for each in documents]))


async def test_a_workload_reads_its_alerts_from_its_socket(tmp_path, monkeypatch):
    site = long_lived_site(tmp_path)
    settings = Settings(state=tmp_path / "n1", run=tmp_path)
    folder = workload_folder(tmp_path / "sockets", "web/web")
    workload = builders.workload(telemetry=True, alerts={"warm": AlertRule(metric="t", above=1.0)})
    async with running(site.mosquitto()), linked(site) as link:
        agent = link.agent
        agent.ledger.me = N1.id
        assignment = builders.assignment(N1, replicas=(builders.place("web/web.1"),))
        receive(agent, builders.deployment(workloads=(workload,)), assignment)
        service = ReadingsService(agent, settings, link, BandwidthBudget(daily=3e6), time.monotonic)
        endpoint = CustomMetricsServer(tmp_path / "sockets", lambda: service)
        endpoint.open_workload_sockets()
        async with serving(endpoint):
            assert (await post(folder, '{"t": 2}')).startswith(OK)
            monkeypatch.chdir(folder)
            reader, writer = await asyncio.open_unix_connection("telemetry.sock")
            writer.write(b"GET /alerts HTTP/1.1\r\n\r\n")
            head, _, body = (await reader.read()).partition(b"\r\n\r\n")
            writer.close()
    assert b" 200 " in head
    assert [(each["rule"], each["peak"]) for each in json.loads(body)] == [("warm", 2)]


async def test_a_window_closes_when_its_replica_has_left(tmp_path):
    site = long_lived_site(tmp_path)
    settings = Settings(state=tmp_path / "n1", run=tmp_path)
    async with running(site.mosquitto()), linked(site) as link:
        agent = link.agent
        agent.ledger.me = N1.id
        assignment = builders.assignment(N1, replicas=(builders.place("web/web.1"),))
        receive(agent, builders.deployment(), assignment)
        service = ReadingsService(agent, settings, link, BandwidthBudget(daily=3e6), lambda: 1.0)
        service.record_flat("web/web", {"app_t": 2})
        service.wake()
        assert not service.sender.unsent_windows()
        receive(agent, builders.tombstone())
        service.wake()
        assert [each.last for each in service.sender.unsent_windows()] == [2]


async def test_posts_are_delivered_after_a_restart_without_their_deployment(tmp_path):
    site = long_lived_site(tmp_path)
    settings = Settings(state=tmp_path / "n1", run=tmp_path)
    folder = workload_folder(tmp_path / "sockets", "web/web")
    skipped = 0.0

    def start_service():
        budget = BandwidthBudget(daily=3e6)
        return ReadingsService(agent, settings, link, budget, lambda: time.monotonic() + skipped)

    async def acknowledge():
        ((_, payload),) = await messages(hub, 1)
        batch = msgspec.json.decode(payload, type=SeriesBatch)
        answer = StoredBatches(ids=(batch.id,), now=builders.NOW + skipped)
        await hub.publish(topics.stored(FLEET, "n1"), msgspec.json.encode(answer))
        return {tuple(each.key): each.points[0][2] for each in batch.series}

    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), topics.telemetry_series(FLEET, "n1")) as hub,
        linked(site) as link,
    ):
        agent = link.agent
        agent.ledger.me = N1.id
        agent.device = msgspec.structs.replace(agent.device, clock=lambda: 0.0)
        assignment = builders.assignment(N1, replicas=(builders.place("web/web.1"),))
        receive(agent, builders.deployment(), assignment)
        assert agent.replicas(), agent.journal.unsent_events()
        first = start_service()
        endpoint = CustomMetricsServer(tmp_path / "sockets", lambda: first)
        endpoint.open_workload_sockets()
        async with serving(endpoint):
            many = [{"sensor": f"s{n}", "values": {"t": 0.0004}} for n in range(127)]
            assert (await post(folder, json.dumps(many))).startswith(OK)
            assert (await post(folder, '{"at": 1, "excess": 2}')).startswith(OK)
            assert b" 400 " in await post(folder, '[{"values": {"excess": 2}}]')
        assert set(endpoint.take()["web/web"]) == {"app_at", "app_excess"}

        receive(agent, builders.tombstone())
        skipped = 400.0
        service = start_service()
        service.wake()
        assert list((settings.state / "readings").glob("*.segment"))
        async with asyncio.TaskGroup() as group:
            task = group.create_task(service.run())
            assert await acknowledge() == {}
            stored = await acknowledge()
            await eventually(lambda: not list((settings.state / "readings").glob("*.segment")))
            task.cancel()
    assert len(stored) == 128
    assert stored["web/web.1", "s0", "t"] == 0.0004
    assert stored["web/web.1", "", "at"] == 1
