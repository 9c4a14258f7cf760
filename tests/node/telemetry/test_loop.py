"""The loop over hours and days, in virtual time, on a line as slow as it gets."""

import asyncio
import shutil
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

import pytest

from edge.telemetry import aggregation, messages
from edge.telemetry.messages import PAST_LEAF, SYSTEM_LEAF
from node.settings import Settings
from node.telemetry import backlog_file
from node.telemetry import loop as telemetry
from node.telemetry.loop import MetricsReporter
from tests.support import virtual_time

HOUR, DAY = 3600.0, 86_400.0
BITS = 16_000.0
"""A second: what a modem has left at the edge of its cell."""
AROUND = 400  # bytes around a message and its answer
HOT = 97.0
FULL = ("mem_used_bytes", "net_rx_bytes", "net_tx_bytes", "disk_written_bytes")
NIGHT = (pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1800))


@dataclass
class Line:
    """One uplink that everything shares, in order."""

    is_up: bool = True
    said: list[tuple[float, str, bytes]] = field(default_factory=list)
    _busy: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def send(self, leaf: str, payload: bytes) -> bool:
        """Take as long as the bytes do."""
        async with self._busy:
            await asyncio.sleep((len(payload) + AROUND) * 8 / BITS)
        if self.is_up:
            self.said.append((now(), leaf, payload))
        return self.is_up

    def mend(self):
        """Have the hub back."""
        self.is_up = True

    def heard(self, leaf):
        """Return what arrived under a leaf, as the hub reads it."""
        return [messages.decode(leaf, p, at) for at, of, p in self.said if of == leaf]


def now():
    """Return the virtual time."""
    return asyncio.get_running_loop().time()


def usual(_):
    """Return what is told of most devices."""
    return {"": {"temp_c": 40.0, "cpu_percent": 5.0}}


def device(folder, line, settings, measure=None, wall=now):
    """Return the telemetry of a device that is 40 °C warm."""
    return MetricsReporter(
        pace=settings.uplink_profile,
        folder=folder,
        measure=lambda at: {
            name: aggregation.add_reading({}, values)
            for name, values in (measure or usual)(at).items()
        },
        send=line.send,
        is_connected=lambda: line.is_up,
        clock=now,
        wall=wall,
    )


async def live(part, seconds):
    """Let it run for so long."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await part.run()


@pytest.mark.parametrize(
    ("uplink", "days", "most"), [("lan", 0.1, 90e6), ("wan", 1.0, 5e6), ("metered", 1.0, 0.3e6)]
)
def test_a_month_costs_what_its_profile_says(tmp_path, uplink, days, most):
    """Even where many workloads have something to say."""
    values = {"cpu_percent": 12.5, "mem_used_bytes": 123_456_789.0, "probe_ms": 12.0}
    names = ["", *(f"web/w{number}" for number in range(8))]

    async def scene():
        line = Line()
        pace = Settings(uplink=uplink)
        part = device(tmp_path, line, pace, lambda _: dict.fromkeys(names, values))
        await live(part, days * DAY)
        spent = sum(telemetry.budget.wire_size(leaf, told) for _, leaf, told in line.said)
        assert spent <= most / 30 * (days + telemetry.budget.BURST_DAYS)
        told = {leaf for _, leaf, _ in line.said}
        assert len(told) == len(names)

    virtual_time.run(scene())


def test_what_is_told_again_and_again_covers_all_the_time(tmp_path):
    """A spike between two messages is in the next one."""

    async def scene():
        line = Line()

        def measure(at):
            return {"": {"temp_c": HOT if 1000 < at < 1100 else 40.0}}

        await live(device(tmp_path, line, Settings(uplink="wan"), measure), HOUR)
        spans = [each.window.series["temp_c"] for each in line.heard(SYSTEM_LEAF)]
        assert len(spans) == 6
        assert max(span.high for span in spans) == HOT
        assert all(span.last == 40.0 for span in spans)

    virtual_time.run(scene())


def test_a_short_outage_is_part_of_the_next_message(tmp_path):
    """Nothing is written for it."""

    async def scene():
        line = Line(is_up=False)
        part = device(tmp_path, line, Settings())
        asyncio.get_running_loop().call_later(600.0, line.mend)
        await live(part, 700.0)
        assert line.heard(PAST_LEAF) == []
        assert len(line.heard(SYSTEM_LEAF)) == 2
        assert not (tmp_path / backlog_file.FILE).exists()

    virtual_time.run(scene())


async def away(folder, seconds, settings):
    """Be without a hub for so long; then return, and ask the device for things."""
    line, delays, rng = Line(is_up=False), [], Random(7)

    def measure(at):
        hot = seconds / 3 <= at < seconds / 3 + 60
        values = {"temp_c": HOT if hot else 40.0, "cpu_percent": 5.0}
        values |= dict.fromkeys(FULL, 1e9 + at)
        return dict.fromkeys(("", "web/a"), values)

    part = device(folder, line, settings, measure)

    async def order():
        """Send something that matters, and wait for the answer."""
        while True:
            await asyncio.sleep(rng.uniform(1.0, 30.0))
            began = now()
            await line.send("report", b"x" * 600)
            delays.append(now() - began)

    async def watch():
        """Look at the disk after each write of the device."""
        while True:
            await asyncio.sleep(telemetry.BACKLOG_WINDOW)
            sizes = [each.stat().st_size for each in folder.iterdir()]
            assert sum(sizes) <= telemetry.BACKLOG_MAX

    async def back():
        await asyncio.sleep(seconds)
        assert (folder / backlog_file.FILE).exists()
        line.mend()
        await order()

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds + HOUR / 4 + seconds / 90), asyncio.TaskGroup() as group:
            group.create_task(part.run())
            group.create_task(watch())
            group.create_task(back())
    return line, sorted(delays)


@pytest.mark.parametrize(
    ("days", "every"),
    [(0.05, 1.0), pytest.param(7.0, 60.0, marks=NIGHT), pytest.param(7.0, 1.0, marks=NIGHT)],
    ids=["hour", "week", "week-of-seconds"],
)
def test_a_time_without_a_hub_is_told_afterwards(tmp_path, days, every):
    """What is kept is bounded all the time, and control does not wait."""

    async def scene():
        settings = Settings(uplink="wan", telemetry_every=every)
        line, delays = await away(tmp_path, days * DAY, settings)
        past = line.heard(PAST_LEAF)
        own = [each.window for each in past if not each.workload]
        assert max(each.series["temp_c"].high for each in own) == HOT
        assert max(each.series["disk_written_bytes"].last for each in own) > (
            1e9 + days * DAY - 901
        )
        assert sum(each.lasts for each in own) == pytest.approx(days * DAY, abs=901)
        assert {each.workload for each in past} == {"", "web/a"}
        assert delays[len(delays) * 99 // 100] <= 2.0
        assert not (tmp_path / backlog_file.FILE).exists()

    virtual_time.run(scene())


def test_a_power_cut_loses_half_an_hour_at_most(tmp_path):
    """What waited in memory, and the line that was being written."""

    async def scene():
        before, after = tmp_path / "before", tmp_path / "after"
        before.mkdir()
        settings = Settings(uplink="wan", telemetry_every=60.0)
        gone = 2 * DAY - 1
        asyncio.get_running_loop().call_later(gone, shutil.copytree, before, after)
        await live(device(before, Line(is_up=False), settings), 2 * DAY)
        torn = after / backlog_file.FILE
        torn.write_bytes(torn.read_bytes()[:-9])
        line = Line()
        await live(device(after, line, settings), HOUR)
        lasted = sum(each.window.lasts for each in line.heard(PAST_LEAF))
        assert gone - 2 * telemetry.BACKLOG_WINDOW - 60.0 <= lasted < gone
        assert not torn.exists()

    virtual_time.run(scene())


def test_a_restart_without_a_hub_loses_nothing(tmp_path):
    """What waited in memory is on disk when the daemon ends."""

    async def scene():
        for _ in range(2):
            await live(device(tmp_path, Line(is_up=False), Settings()), HOUR / 2)
        line = Line()
        await live(device(tmp_path, line, Settings()), HOUR)
        lasted = sum(each.window.lasts for each in line.heard(PAST_LEAF))
        assert lasted == pytest.approx(HOUR, abs=45)

    virtual_time.run(scene())


def test_what_a_wrong_clock_dated_is_dated_anew(tmp_path):
    """The network brings the hub back, and the time."""

    async def scene():
        line = Line(is_up=False)

        asyncio.get_running_loop().call_later(HOUR, line.mend)
        part = device(
            tmp_path, line, Settings(), wall=lambda: now() + (1.8e9 if now() > HOUR + 10 else 0.0)
        )
        await live(part, 2 * HOUR)
        assert line.heard(PAST_LEAF)
        assert all(each.window.at > 1.8e9 for each in line.heard(PAST_LEAF))

    virtual_time.run(scene())
