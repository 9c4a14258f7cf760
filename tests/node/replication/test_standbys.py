"""When a primary replaces a failing standby."""

import pytest

from node.replication.inputs import UnitInput
from node.replication.models import Unit
from node.replication.orders import OrderResult
from node.replication.standbys import UNREACHABLE, StandbySchedule

FULL = "not enough disk space: 4 MiB are free, and a copy leaves 256 MiB free"


@pytest.mark.parametrize(
    ("result", "receivers", "chosen"),
    [
        (OrderResult(problem=FULL, is_remote=True), ("n2", "n3"), "n2"),
        (OrderResult(problem="No space left on device", is_remote=True), ("n2", "n3"), "n2"),
        (OrderResult(problem=FULL, is_remote=True), ("n3",), "n3"),
        (OrderResult(problem=FULL), ("n2", "n3"), "n3"),
        (OrderResult(problem=UNREACHABLE, is_remote=True), ("n2", "n3"), "n3"),
    ],
    ids=["full", "failed write", "no other device", "full primary", "rebooting"],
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
