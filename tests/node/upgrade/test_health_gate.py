"""A release is committed only if the device is no worse off than before."""

import pytest
from msgspec.structs import replace

from node.upgrade import health_gate
from node.upgrade.health_gate import Regression
from node.upgrade.messages import Health, Record

GOOD = Health(
    pid=7, hub="direct", neighbours=2, is_hub_proxy=True, replicas={"web": True}, can_download=True
)


@pytest.mark.parametrize(
    ("changes", "is_local"),
    [
        ({"written_at": -31.0}, True),
        ({"problem": "no runc"}, True),
        ({"is_hub_proxy": False}, True),
        ({"replicas": {"web": False}}, True),
        ({"is_locked": True, "problem": "no key", "replicas": {"web": False}}, False),
        ({"hub": ""}, False),
        ({"hub": "proxy"}, False),
        ({"neighbours": 0}, False),
        ({"can_download": False}, False),
    ],
)
def test_each_regression_is_found(changes: dict, is_local: bool):
    assert health_gate.find_regression(GOOD, replace(GOOD, **changes), 0.0).is_local == is_local


def test_a_daemon_that_wrote_no_snapshot_is_a_local_fault():
    assert health_gate.find_regression(GOOD, None, 0.0).is_local


def test_what_was_broken_before_or_has_moved_is_no_regression():
    poor = Health(hub="proxy", problem="no runc", replicas={"db": False}, can_download=True)
    assert health_gate.find_regression(poor, poor, 0.0) is None
    moved = replace(GOOD, neighbours=1, replicas={"new": False})
    assert health_gate.find_regression(GOOD, moved, 0.0) is None


def test_a_local_fault_is_final():
    assert health_gate.after_rollback(Record(attempts=1), Regression("crash")).phase == "failed"


@pytest.mark.parametrize(("is_previous_healthy", "attempts"), [(True, 2), (False, 3)])
def test_attempts_are_limited(is_previous_healthy: bool, attempts: int):
    record = Record()
    while record.phase == "idle" and record.attempts < 9:
        record = replace(record, attempts=record.attempts + 1)
        record = health_gate.after_rollback(record, Regression("no hub", is_local=False))
        record = health_gate.after_control(record, is_previous_healthy=is_previous_healthy)
    assert (record.phase, record.attempts) == ("failed", attempts)
