"""A device's real store and forward, with real files, a manual clock and a model of the hub."""

import json
import os
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import msgspec

from edge import documents, trust
from edge.model.metrics import AlertRule
from edge.mqtt.events import PublishResult
from edge.telemetry.series import BATCH_MAX_BYTES, SeriesBatch, SeriesKey, StoredBatches
from node.device.device import open_device_state
from node.device.problems import DeviceProblems
from node.readings.clock import ClockSources
from node.readings.local_alerts import LocalAlerts
from node.readings.pipeline import ReadingPipeline
from node.readings.recorder import Reading
from node.readings.schedule import SeriesBudget
from node.readings.store import ReadingStore
from node.settings import Settings, UplinkType
from node.telemetry.budget import BandwidthBudget, wire_size
from tests.support import builders

START = 1_798_761_600  # midnight
TOPIC_ROOT = "edge/v1/shop/nodes/till-7"
Points = dict[tuple[SeriesKey, int], tuple[float, float, float]]


def series_key(number: int = 0, name: str = "temp_c") -> SeriesKey:
    return SeriesKey("cold/mqtt~north", f"freezer-{number}", name)


def enrol_device(state: Path) -> None:
    """Create the state folder of a device on which a real daemon can start."""
    state.mkdir()
    (state / "anchor").write_text(f"{builders.FLEET} {builders.empty_ledger().anchor}\n")
    device = open_device_state(Settings(state=state), None, os.urandom, lambda: builders.NOW)
    keys = device.identity
    member = builders.member(builders.Device("n1"))
    member = msgspec.structs.replace(member, device=keys.device, keys=keys.public)
    for signed in (*builders.enrolled(), documents.sign(member, builders.JOIN, keys.sign)):
        verdict = trust.judge(signed, device.ledger, builders.NOW)
        assert isinstance(verdict, trust.Accepted), verdict
        device.ledger.record(verdict)
        device.store.save_documents([verdict], device.ledger)


def merge_point(points: Points, key: SeriesKey, at: int, values: Sequence[float]) -> None:
    low, _, high = points.get((key, at), values)
    points[key, at] = (min(low, values[0]), values[1], max(high, values[2]))


@dataclass
class ModelHub:
    """Implements `SeriesUplink`."""

    is_connected: bool = True
    result: PublishResult = PublishResult.ACCEPTED
    stores: Callable[[SeriesBatch], bool] = lambda _: True
    on_stored: Callable[[bytes], None] = lambda _: None
    points: Points = field(default_factory=dict)
    received: list[SeriesBatch] = field(default_factory=list)
    unanswered: list[str] = field(default_factory=list)
    stored_count: int = 0
    wire_bytes: int = 0

    async def send_series(self, payload: bytes) -> PublishResult:
        assert len(payload) <= BATCH_MAX_BYTES
        batch = msgspec.json.decode(payload, type=SeriesBatch)
        self.received.append(batch)
        self.wire_bytes += wire_size(f"{TOPIC_ROOT}/telemetry/series", payload)
        if self.result and self.stores(batch):
            self.unanswered.append(batch.id)
            for series in batch.series:
                self.stored_count += len(series.points)
                for offset, *values in series.points:
                    assert (batch.at + offset) % batch.for_s == 0
                    merge_point(self.points, series.key, batch.at + offset, values)
        return self.result

    def answer(self, now: float) -> None:
        if self.unanswered:
            payload = msgspec.json.encode(StoredBatches(ids=tuple(self.unanswered), now=now))
            self.wire_bytes += wire_size(f"{TOPIC_ROOT}/stored", payload)
            self.unanswered.clear()
            self.on_stored(payload)


class SensorDevice:
    """``expected`` has the points that the hub should end up with, in the normal windows."""

    def __init__(
        self, folder: Path, uplink: UplinkType = "lan", *, has_ntp: bool = True, **options
    ) -> None:
        """Without NTP, the wall clock starts at 1970 in each boot."""
        self.settings = Settings(
            state=folder / "state", run=folder / "run", uplink=uplink, **options
        )
        self.settings.state.mkdir(exist_ok=True)
        self.settings.run.mkdir(exist_ok=True)
        self.has_ntp = has_ntp
        self.now = float(START)
        self.hub = ModelHub()
        self.expected: Points = {}
        self.bandwidth = BandwidthBudget(daily=self.settings.uplink_profile.telemetry_budget)
        self._booted_at = self.now - 37
        self._rng = Random(1)
        self.start_daemon()

    def uptime(self) -> float:
        return self.now - self._booted_at

    def set_time(self, now: float) -> None:
        """Set the wall clock, without changing the uptime."""
        self._booted_at += now - self.now
        self.now = now
        self.store.clock.follow_wall_clock()

    def start_daemon(self) -> None:
        """Start a daemon; the previous one is killed."""
        clocks = ClockSources(
            boot_id=str(self._booted_at),
            uptime=self.uptime,
            wall=lambda: self.now if self.has_ntp else self.uptime(),
            is_synchronised=lambda: self.has_ntp,
            time_floor=lambda: START - 100_003,
        )
        self.store = ReadingStore(self.settings, clocks, self._rng.randbytes(4).hex())
        budget = SeriesBudget(self.settings.uplink_profile, self.bandwidth, self.uptime())
        self._problems = DeviceProblems()
        self.pipeline = ReadingPipeline(self.store, budget, self.hub, self._problems, self._rng)
        self.record = self.pipeline.recorder.record
        self.hub.on_stored = self.pipeline.sender.handle_answer

    def restart_daemon(self) -> None:
        self.store.close()
        self.start_daemon()

    def cut_power(self) -> None:
        shutil.rmtree(self.settings.run)
        self.settings.run.mkdir()
        self._booted_at = self.now - 11
        self.start_daemon()

    def reboot(self) -> None:
        self.store.close()
        self.cut_power()

    @property
    def problems(self) -> set[str]:
        return {each.kind for each in self._problems.current()}

    def advice(self, kind: str) -> str:
        return next(each.advice for each in self._problems.current() if each.kind == kind)

    @property
    def has_fault(self) -> bool:
        return not all(each.is_limitation for each in self._problems.current())

    @property
    def segments(self) -> list[Path]:
        return sorted((self.settings.state / "readings").glob("*.segment"))

    async def run(self, seconds: float, series: int = 0, step: int = 10) -> None:
        """Let time pass, with one reading of each series and one upload in each step."""
        window = self.pipeline.budget.normal.window
        for _ in range(int(seconds // step)):
            values = (self._rng.randrange(-220, -150) / 10 for _ in range(series))
            if readings := [Reading(series_key(n), value) for n, value in enumerate(values)]:
                assert self.record(readings) == ""
            for key, value, *_ in readings:
                merge_point(self.expected, key, int(self.now // window * window), [value] * 3)
            self.now += step
            self.pipeline.maintain()
            await self.pipeline.send()
            self.hub.answer(self.now)


FREEZER_KEY = series_key()


class Freezer(SensorDevice):
    """A device with one sensor and one limit."""

    def __init__(self, folder: Path, duration: float, **settings) -> None:
        super().__init__(folder, **settings)
        self.events = []
        rule = AlertRule(metric=FREEZER_KEY.name, above=-15.0, duration=duration)
        self.workloads = {FREEZER_KEY.source: builders.workload(alerts={"warm": rule})}
        self.alerts = LocalAlerts(self.pipeline, lambda *event: self.events.append(event))
        self.alerts.update(self.workloads)

    async def measure(self, value: float, seconds: int) -> None:
        assert not self.record([Reading(FREEZER_KEY, value)])
        for _ in range(seconds // 20):
            self.alerts.update(self.workloads)
            await self.run(20, step=20)

    def active(self, source: str = FREEZER_KEY.source) -> list[dict]:
        return json.loads(self.alerts.encode_active(source))
