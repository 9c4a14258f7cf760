"""The metrics loop over hours and days of virtual time, on a very slow uplink."""

import asyncio
import shutil
from contextlib import suppress
from random import Random

import pytest

from edge.telemetry.messages import BUFFERED_TOPIC_SUFFIX, SYSTEM_TOPIC_SUFFIX
from node.settings import Settings
from node.telemetry import backlog_file, budget, loop
from tests.support import virtual_time
from tests.support.metrics_reporter import Uplink, device, now, run_for

HOUR, DAY = 3600.0, 86_400.0
HOT = 97.0
GROWING_KEYS = ("mem_used_bytes", "net_rx_bytes", "net_tx_bytes", "disk_written_bytes")
NIGHTLY = (pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1800))


@pytest.mark.parametrize(
    ("uplink", "days", "monthly_max"),
    [("lan", 0.1, 90e6), ("wan", 1.0, 5e6), ("metered", 1.0, 0.3e6)],
)
def test_stays_within_the_monthly_budget_of_its_profile(tmp_path, uplink, days, monthly_max):
    values = {"cpu_percent": 12.5, "mem_used_bytes": 123_456_789.0, "probe_ms": 12.0}
    names = ["", *(f"web/w{number}" for number in range(8))]

    async def scenario():
        link = Uplink()
        pace = Settings(uplink=uplink)
        reporter = device(tmp_path, link, pace, lambda _: dict.fromkeys(names, values))
        await run_for(reporter, days * DAY)
        spent = sum(budget.wire_size(leaf, payload) for _, leaf, payload in link.sent)
        assert spent <= monthly_max / 30 * (days + budget.BUCKET_CAPACITY_DAYS)
        leaves = {leaf for _, leaf, _ in link.sent}
        assert len(leaves) == len(names)

    virtual_time.run(scenario())


def test_spike_between_two_messages_is_in_the_next_one(tmp_path):

    async def scenario():
        link = Uplink()

        def measure(at):
            return {"": {"temp_c": HOT if 1000 < at < 1100 else 40.0}}

        await run_for(device(tmp_path, link, Settings(uplink="wan"), measure), HOUR)
        spans = [each.window.series["temp_c"] for each in link.received(SYSTEM_TOPIC_SUFFIX)]
        assert len(spans) == 6
        assert max(span.high for span in spans) == HOT
        assert all(span.last == 40.0 for span in spans)

    virtual_time.run(scenario())


def excursion(at):
    return {"": {"temp_c": HOT if 700 < at < 820 else 40.0}}


async def run_short_outage(folder, settings):
    link = Uplink()
    asyncio.get_running_loop().call_later(610.0, link.disconnect)
    asyncio.get_running_loop().call_later(910.0, link.reconnect)
    task = asyncio.create_task(run_for(device(folder, link, settings, excursion), HOUR * 2))
    await asyncio.sleep(900.0)
    assert not (folder / backlog_file.BACKLOG_FILE).exists()
    await task
    return link


def test_short_outage_keeps_the_normal_interval(tmp_path):

    async def scenario():
        link = await run_short_outage(tmp_path, Settings())
        past = [each.window for each in link.received(BUFFERED_TOPIC_SUFFIX)]
        assert [each.lasts for each in past] == [60.0] * 5
        assert {each.at for each in past if each.series["temp_c"].high == HOT} == {720, 780, 840}

    virtual_time.run(scenario())


def test_short_outage_without_spare_budget_is_covered_by_the_next_message(tmp_path):

    async def scenario():
        link = await run_short_outage(tmp_path, Settings(telemetry_budget=8e3))
        current = link.received(SYSTEM_TOPIC_SUFFIX)
        assert max(each.window.series["temp_c"].high for each in current) == HOT

    virtual_time.run(scenario())


def test_time_spent_sending_does_not_lengthen_the_interval(tmp_path):

    async def scenario():
        link = Uplink()
        await run_for(device(tmp_path, link, Settings()), 590.0)
        assert [round(at) for at, _, _ in link.sent] == list(range(0, 600, 60))

    virtual_time.run(scenario())


async def run_outage(folder, seconds, settings):
    """Simulate an outage; return the uplink and the delays of reports sent afterwards."""
    link, delays, rng = Uplink(is_up=False), [], Random(7)

    def measure(at):
        hot = seconds / 3 <= at < seconds / 3 + 60
        values = {"temp_c": HOT if hot else 40.0, "cpu_percent": 5.0}
        values |= dict.fromkeys(GROWING_KEYS, 1e9 + at)
        return dict.fromkeys(("", "web/a"), values)

    reporter = device(folder, link, settings, measure)

    async def send_reports():
        """Send reports and record how long each takes."""
        while True:
            await asyncio.sleep(rng.uniform(1.0, 30.0))
            began = now()
            await link.send("report", b"x" * 600)
            delays.append(now() - began)

    async def check_disk():
        """Check the backlog's size after each write."""
        while True:
            await asyncio.sleep(loop.BACKLOG_WRITE_INTERVAL)
            sizes = [each.stat().st_size for each in folder.iterdir()]
            assert sum(sizes) <= loop.BACKLOG_MAX_BYTES

    async def reconnect_later():
        await asyncio.sleep(seconds)
        assert (folder / backlog_file.BACKLOG_FILE).exists()
        link.reconnect()
        await send_reports()

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds + HOUR / 4 + seconds / 90), asyncio.TaskGroup() as group:
            group.create_task(reporter.run())
            group.create_task(check_disk())
            group.create_task(reconnect_later())
    return link, sorted(delays)


@pytest.mark.parametrize(
    ("days", "every"),
    [(0.05, 1.0), pytest.param(7.0, 60.0, marks=NIGHTLY), pytest.param(7.0, 1.0, marks=NIGHTLY)],
    ids=["hour", "week", "week-of-seconds"],
)
def test_backlog_is_sent_after_a_long_outage(tmp_path, days, every):
    """The backlog stays within its size limit, and it does not delay reports."""

    async def scenario():
        settings = Settings(uplink="wan", telemetry_every=every)
        link, delays = await run_outage(tmp_path, days * DAY, settings)
        past = link.received(BUFFERED_TOPIC_SUFFIX)
        own = [each.window for each in past if not each.workload]
        assert max(each.series["temp_c"].high for each in own) == HOT
        assert max(each.series["disk_written_bytes"].last for each in own) > (
            1e9 + days * DAY - 901
        )
        assert sum(each.lasts for each in own) == pytest.approx(days * DAY, abs=901)
        assert {each.workload for each in past} == {"", "web/a"}
        assert delays[len(delays) * 99 // 100] <= 2.0
        assert not (tmp_path / backlog_file.BACKLOG_FILE).exists()

    virtual_time.run(scenario())


@pytest.mark.long
def test_power_cut_loses_at_most_half_an_hour(tmp_path):
    """That is the window in memory plus the line that was being written."""

    async def scenario():
        before, after = tmp_path / "before", tmp_path / "after"
        before.mkdir()
        settings = Settings(uplink="wan", telemetry_every=60.0)
        gone = 2 * DAY - 1
        asyncio.get_running_loop().call_later(gone, shutil.copytree, before, after)
        await run_for(device(before, Uplink(is_up=False), settings), 2 * DAY)
        torn = after / backlog_file.BACKLOG_FILE
        torn.write_bytes(torn.read_bytes()[:-9])
        link = Uplink()
        await run_for(device(after, link, settings), HOUR)
        lasted = sum(each.window.lasts for each in link.received(BUFFERED_TOPIC_SUFFIX))
        assert gone - 2 * loop.BACKLOG_WRITE_INTERVAL - 60.0 <= lasted < gone
        assert not torn.exists()

    virtual_time.run(scenario())


def test_restart_during_an_outage_loses_nothing(tmp_path):

    async def scenario():
        for _ in range(2):
            await run_for(device(tmp_path, Uplink(is_up=False), Settings()), HOUR / 2)
        link = Uplink()
        await run_for(device(tmp_path, link, Settings()), HOUR)
        lasted = sum(each.window.lasts for each in link.received(BUFFERED_TOPIC_SUFFIX))
        assert lasted == pytest.approx(HOUR, abs=45)

    virtual_time.run(scenario())


def test_backlog_times_are_corrected_after_a_clock_step(tmp_path):

    async def scenario():
        link = Uplink(is_up=False)

        asyncio.get_running_loop().call_later(HOUR, link.reconnect)
        reporter = device(
            tmp_path, link, Settings(), wall=lambda: now() + (1.8e9 if now() > HOUR + 10 else 0.0)
        )
        await run_for(reporter, 2 * HOUR)
        assert link.received(BUFFERED_TOPIC_SUFFIX)
        assert all(each.window.at > 1.8e9 for each in link.received(BUFFERED_TOPIC_SUFFIX))

    virtual_time.run(scenario())
