"""The loop around the conditions, with a real database."""

import math
from pathlib import Path

from edge.telemetry.keys import METRICS_BY_NAME
from hub.alerts import loop
from hub.alerts.loop import (
    ALERTS_KEY,
    CLOCK_OFFSET_METRIC,
    EVALUATION_INTERVAL,
    STARTUP_GRACE,
    AlertEvaluator,
)
from hub.fleet.devices import Presence
from hub.intake.writer import StateWriter
from hub.store.records import WriteBatch
from tests.support import builders, desks, figures
from tests.support.builders import Device, signed
from tests.support.desks import Clock

N1 = Device("n1")


async def prepared(desk: StateWriter) -> None:
    """A hub whose one device ran something and is gone."""
    await desks.founded(desk, N1)
    desks.report(desk, N1)
    await desks.post(desk, signed(builders.deployment()))
    desk.state.presence[N1.id] = Presence(is_online=False, at=desk.clock())


async def look_for(lookout: AlertEvaluator, clock: Clock, seconds: float) -> None:
    """Look as often as the loop would."""
    for _ in range(int(seconds / EVALUATION_INTERVAL)):
        clock.now += EVALUATION_INTERVAL
        await lookout.evaluate()


async def test_an_alert_is_shown_told_and_there_after_a_restart(tmp_path: Path) -> None:
    """And told once, however often the hub starts."""
    clock = Clock()
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path, clock) as desk:
        await prepared(desk)
        lookout = AlertEvaluator(desk=desk)
        lookout.load()
        await look_for(lookout, clock, 600)
        (row,) = desk.alerts.alerts
        assert (row.kind, row.subjects, row.sites) == ("device-gone", ("n1",), ("home",))
        (event,) = [each for each in desk.backlog.events if each.kind == "alert"]
        assert event.text.startswith("device-gone began: n1 is unreachable")
        assert (event.node, event.site) == ("n1", "home")
        await desk.flush()
    async with desks.open_desk(tmp_path, clock) as desk:
        desk.state.presence[N1.id] = Presence(is_online=False, at=desk.clock())
        lookout = AlertEvaluator(desk=desk)
        lookout.load()
        assert desk.alerts.alerts == (row,)
        await look_for(lookout, clock, 600)
        assert desk.alerts.alerts == (row,)
        assert not [each for each in desk.backlog.events if each.kind == "alert"]


async def test_a_hub_that_knows_nobody_yet_calls_nothing_wrong(tmp_path: Path) -> None:
    """It has just started, or has no broker."""
    clock = Clock()
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path, clock) as desk:
        await prepared(desk)
        for since in (math.inf, clock.now):
            desk.state.subscribed_since = since
            assert not loop.is_ready_to_evaluate(desk.state, clock.now + STARTUP_GRACE - 1)
        assert loop.is_ready_to_evaluate(desk.state, clock.now + STARTUP_GRACE)


async def test_a_damaged_book_is_an_empty_one(tmp_path: Path) -> None:
    """The hub starts all the same, and says so."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as desk:
        await desk.database.commit(WriteBatch(meta={ALERTS_KEY: '{"open": 7}'}))
    async with desks.open_desk(tmp_path) as desk:
        AlertEvaluator(desk=desk).load()
        assert desk.alerts.alerts == ()
        assert [each.kind for each in desk.backlog.events] == ["damaged"]


async def test_nothing_begins_during_maintenance(tmp_path: Path) -> None:
    """What is still wrong afterwards does."""
    clock = Clock()
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path, clock) as desk:
        await prepared(desk)
        await desks.post(desk, signed(builders.maintenance(until=clock.now + 1800)))
        lookout = AlertEvaluator(desk=desk)
        lookout.load()
        await look_for(lookout, clock, 1800)
        assert desk.alerts.alerts == ()
        await look_for(lookout, clock, 600)
        assert [each.kind for each in desk.alerts.alerts] == ["device-gone"]


async def test_a_device_that_measures_a_wrong_clock_is_named(tmp_path: Path) -> None:
    """By what it tells of itself with its other figures."""
    clock = Clock()
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path, clock) as desk:
        await desks.founded(desk, N1)
        desks.report(desk, N1)
        desk.history.record("n1", figures.told({CLOCK_OFFSET_METRIC: 3600.0}, clock.now), clock.now)
        lookout = AlertEvaluator(desk=desk)
        lookout.load()
        await look_for(lookout, clock, 900)
        (row,) = desk.alerts.alerts
        assert row.text == "the clock of n1 is 3600 s behind"
        assert CLOCK_OFFSET_METRIC in METRICS_BY_NAME
