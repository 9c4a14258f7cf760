"""A failure of a new revision counts only on a device that is known to work."""

from math import inf

from node.device.sickness import DeviceChecks
from node.rollout.failure_checks import RECOVERY_TIME, FailureChecker

FAILING = {"shop/web.1": "unhealthy"}
WATCHED = {"shop/web.1": 2}


def checked(at: float, faulty_at: float = -inf) -> DeviceChecks:
    return DeviceChecks(passed_at=at, faulty_at=faulty_at)


def test_a_failure_counts_once_the_device_has_passed_a_later_check():
    checker = FailureChecker()
    first = checker.judge(FAILING, WATCHED, checked(99), 100)
    assert (first.confirmed, first.needs_checks) == ({}, True)
    assert checker.judge({}, WATCHED, checked(100.1), 100.2).confirmed == FAILING


def test_a_revision_that_stalls_the_device_is_excused_only_once():
    checker = FailureChecker()
    verdicts = {
        now: checker.judge(FAILING, WATCHED, checked(now - 1, faulty_at=now), now).confirmed
        for now in range(100, 200)
    }
    failed_at = min(now for now, confirmed in verdicts.items() if confirmed)
    assert 100 + RECOVERY_TIME <= failed_at <= 100 + RECOVERY_TIME + 3


def test_the_next_revision_does_not_inherit_a_failure():
    checker = FailureChecker()
    checker.judge(FAILING, WATCHED, checked(99), 100)
    assert not checker.judge({}, {"shop/web.1": 3}, checked(101), 101).confirmed
