"""When a primary repeats a failed sync, or replaces the standby."""

import pytest

from node.replication.model.inputs import UnitInput
from node.replication.model.models import Unit
from node.replication.model.orders import OrderResult
from node.replication.rules.standbys import StandbySchedule


@pytest.mark.parametrize(
    ("result", "receivers", "chosen"),
    [
        (OrderResult(problem="x", code="no-space", is_remote=True), ("n2", "n3"), "n2"),
        (OrderResult(problem="x", code="no-space-for-point", is_remote=True), ("n2", "n3"), "n3"),
        (OrderResult(problem="x", code="no-space", is_remote=True), ("n3",), "n3"),
        (OrderResult(problem="x", code="no-space"), ("n2", "n3"), "n3"),
        (OrderResult(problem="x", code="unreachable", is_remote=True), ("n2", "n3"), "n3"),
    ],
    ids=["full", "guards a point", "no other device", "full primary", "rebooting"],
)
def test_full_standby_is_replaced_within_seconds(result, receivers, chosen):
    schedule = StandbySchedule(0.0)
    schedule.record("n3", OrderResult(taken_at=1.0), now=1.0, every=10.0)
    schedule.record("n3", result, now=11.0, every=10.0)
    inputs = UnitInput(
        me="n1",
        now=20.0,
        unit=Unit(id="db/postgres.1", slots=("db/postgres.1",), volumes=("data",)),
        record=None,
        settings=None,
        receivers=receivers,
        reachable=frozenset(receivers),
    )
    assert schedule.choose(inputs, ("n3",), 1) == (chosen,)


@pytest.mark.parametrize(
    ("every", "delays"),
    [
        (10, [2, 20, 40, 80, 160, 300, 300]),
        (60, [2, 120, 240, 300]),
        (3600, [2, 600, 1200, 2400, 3600]),
    ],
)
def test_failing_pauses_are_reported_and_back_off_until_one_succeeds(every, delays):
    schedule = StandbySchedule(0.0)
    unit = Unit(id="db/postgres.1", slots=("db/postgres.1",), volumes=("data",))
    inputs = UnitInput(
        me="n1", now=0.0, unit=unit, record=None, settings=None, reachable=frozenset({"n2"})
    )
    now = 0.0
    for delay in delays:
        schedule.record("n2", OrderResult(problem="slow", has_pause_failed=True), now, every)
        now += delay
        assert schedule.due_times(inputs, ("n2",), every) == {"n2": now}
    assert "slow" in schedule.problem(inputs, ("n2",), 1)
    schedule.record("n2", OrderResult(taken_at=now), now, every)
    assert schedule.due_times(inputs, ("n2",), every) == {"n2": now + every}
    assert not schedule.problem(inputs, ("n2",), 1)
