"""The daemon's services for readings, with a real agent and real files, but without containers."""

import asyncio
import time
from collections import defaultdict
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import Mock

from edge import envelope
from edge.telemetry.collect_rules import ReceiptTime
from node.services import ServiceRegistry
from node.settings import Settings
from node.telemetry.budget import BandwidthBudget
from node.upgrade.exchange import Exchange
from tests.support import builders as a
from tests.support.agents import agent, assigned


class ListRecorder:
    """A `CollectRecorder` that keeps the live readings."""

    series_max = 128

    def __init__(self, on_reading=None, refusal=""):
        self.readings = []
        self._on_reading = on_reading or self.readings.append
        self._refusal = refusal

    def receipt_time(self):
        return ReceiptTime(time.time(), time.time())

    def record(self, reading, *, is_retained):
        if not is_retained:
            self._on_reading(reading)
        return self._refusal

    def flush(self): ...


def idle_network():
    return SimpleNamespace(
        container_info=lambda _: SimpleNamespace(table={}),
        wait_for_routes=asyncio.Event().wait,
        hold_connections=lambda _: None,
    )


def deploy(device, version, **settings):
    revision = a.deployment("web", version, workloads=(a.workload(**settings),))
    assignment = assigned(device, a.place("web/web.1", version=version), seq=version)
    device.receive(envelope.bundle([a.signed(revision), assignment]))
    (replica,) = device.replicas()
    assert replica.version == version
    return replica


class CollectingDevice:
    """One run of the daemon. ``values`` has what the recorder has accepted, by sensor."""

    def __init__(self, folder, **options):
        settings = Settings(state=folder, run=folder / "run", **options)
        settings.run.mkdir(exist_ok=True)
        self.agent = agent(folder)
        daemon = Mock(agent=self.agent, settings=settings, clock=time.monotonic)
        daemon.network = idle_network()
        daemon.telemetry.bandwidth = BandwidthBudget(daily=3e9)
        services = ServiceRegistry(daemon, Exchange(settings))
        self.readings = services.readings.load()
        self.collector = services.collector.load()
        self.values = defaultdict(list)
        self.readings.recorder.listeners.append(self._add)

    def _add(self, readings):
        for reading in readings:
            self.values[reading.key.sensor].append(reading.value)

    def set_secret(self, name, value, version):
        keys = self.agent.device.identity
        secret = a.secret(name, SimpleNamespace(id=keys.device, seal=keys.seal), value, version)
        self.agent.receive(envelope.bundle([a.signed(secret)]))
        self.collector.wake()

    def problems(self):
        self.readings.wake()
        return {each.kind: each for each in self.agent.problems.current()}

    @asynccontextmanager
    async def running(self):
        async with asyncio.TaskGroup() as group:
            task = group.create_task(self.collector.run())
            yield self
            task.cancel()
