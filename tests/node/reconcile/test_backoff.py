"""The restart backoff."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.reconcile import backoff
from node.reconcile.backoff import RestartRecord
from tests.support.replicas import a_container, a_replica, exited

ALIVE = a_container(a_replica())


def observe(record: RestartRecord, container, now: float, *, unhealthy="") -> RestartRecord:
    return backoff.update_restart_record(record, container, now, unhealthy=unhealthy)


def crashes(count: int, apart: float = 1.0) -> RestartRecord:
    """Return the record after this many short runs, each observed running and exited."""
    record = RestartRecord()
    for number in range(count):
        now = 100.0 + number * apart
        record = observe(record, replace(ALIVE, pid=number + 1), now)
        record = observe(record, exited(ALIVE), now + apart / 2)
    return record


@pytest.mark.parametrize(
    ("failures", "seconds"), [(0, 0), (1, 0), (2, 1), (3, 2), (4, 4), (7, 32), (8, 60), (10**6, 60)]
)
def test_first_restart_is_immediate_then_doubles_up_to_a_minute(failures, seconds):
    assert backoff.backoff_delay(failures) == seconds


def test_short_runs_count_as_failures():
    assert crashes(3).failures == 3


def test_stable_run_resets_the_failures():
    record = crashes(3, apart=2 * backoff.BACKOFF_RESET_AFTER)
    assert record.failures == 1


def test_failures_are_cleared_while_running_stably():
    record = observe(crashes(3), replace(ALIVE, pid=99), 200.0)
    after = observe(record, replace(ALIVE, pid=99), 200.0 + backoff.BACKOFF_RESET_AFTER)
    assert (record.failures, after.failures, after.problem) == (3, 0, "")


def test_exit_is_counted_once():
    once = crashes(1)
    assert observe(once, exited(ALIVE), 101.0) == once


def test_container_never_seen_running_is_not_a_failure():
    """After a reboot everything is down, but nothing has crashed."""
    record = observe(RestartRecord(), exited(ALIVE), 100.0)
    assert (record.failures, record.is_counted) == (0, True)


def test_unobserved_short_run_is_counted():
    """Otherwise a program that exits at once would restart without backoff."""
    record = RestartRecord()
    for number in range(4):
        record = backoff.record_start(record, 100.0 + number)
        record = observe(record, exited(ALIVE), 100.5 + number)
    assert (record.failures, record.restarts) == (4, 3)


def test_observed_start_counts_as_one_restart():
    record = backoff.record_start(observe(crashes(1), exited(ALIVE), 101.0), 102.0)
    record = observe(record, replace(ALIVE, pid=99), 102.1)
    assert (record.failures, record.restarts, record.is_started) == (1, 1, False)


def test_unhealthy_run_counts_once():
    record = observe(RestartRecord(), ALIVE, 100.0)
    for now in (101.0, 102.0, 103.0):
        record = observe(record, ALIVE, now, unhealthy="answered 500")
    assert (record.failures, record.failed_at) == (1, 101.0)


def test_waits_for_podmans_own_restart():
    down = exited(ALIVE, 137, restart_pending=True)
    record = observe(observe(RestartRecord(), ALIVE, 100.0), down, 101.0)
    assert backoff.podman_restart_deadline(record, down) == 101.0 + backoff.PODMAN_RESTART_GRACE
    assert record.failures == 0


def test_podman_restart_counts_as_a_restart_but_not_a_failure():
    down = exited(ALIVE, 137, restart_pending=True)
    record = observe(observe(RestartRecord(), ALIVE, 100.0), down, 101.0)
    record = observe(record, replace(ALIVE, pid=77), 101.2)
    assert (record.failures, record.restarts) == (0, 1)


def test_missing_podman_restart_counts_as_a_failure():
    """Podman's cleanup process may have been killed too."""
    down = exited(ALIVE, 137, restart_pending=True)
    record = observe(observe(RestartRecord(), ALIVE, 100.0), down, 101.0)
    record = observe(record, down, 101.0 + backoff.PODMAN_RESTART_GRACE)
    assert backoff.podman_restart_deadline(record, down) is None
    assert record.failures == 1


def test_lost_process_counts_only_after_a_grace_period():
    lost = replace(ALIVE, is_alive=False)
    record = observe(observe(RestartRecord(), ALIVE, 100.0), lost, 101.0)
    assert (
        backoff.podman_restart_deadline(record, lost) == 101.0 + backoff.STALE_RUNNING_STATE_TIMEOUT
    )
    assert observe(record, lost, 103.0).failures == 1


def test_processes_that_exit_before_they_are_seen_count_as_restarts():
    record = observe(RestartRecord(), ALIVE, 100.0)
    for now in (110, 120, 130):
        ended = replace(ALIVE, pid=now, is_alive=False, exit_reason="out of memory")
        record = observe(record, ended, now)
        assert backoff.podman_restart_deadline(record, ended) > now
    assert (record.consecutive_failures, record.problem) == (3, "out of memory")
    assert backoff.podman_restart_deadline(observe(record, ended, 140.0), ended) is None


def test_exit_code_is_kept_until_another_failure_or_a_stable_run():
    record = backoff.update_restart_record(backoff.RestartRecord(), ALIVE, 0)
    record = backoff.update_restart_record(record, replace(exited(ALIVE), exit_code=0), 1)
    assert record.exit_code == 0
    assert backoff.record_failure(record, "cannot start", 2).exit_code is None
    restarted = replace(ALIVE, pid=ALIVE.pid + 1, exit_reason="crashed", last_exit_code=3)
    record = backoff.update_restart_record(record, restarted, 2)
    assert record.exit_code == 3
    assert backoff.update_restart_record(record, restarted, 3, unhealthy="x").exit_code is None
    assert backoff.update_restart_record(record, restarted, 100).exit_code is None


def test_lost_state_does_not_overwrite_the_exit_reason():
    record = observe(crashes(2), replace(ALIVE, pid=9), 102.0)
    record = observe(record, replace(ALIVE, pid=9, is_alive=False), 102.1)
    assert record.problem == backoff.exit_reason(exited(ALIVE))


def test_missing_container_changes_nothing():
    assert observe(crashes(2), None, 500.0) == crashes(2)


def test_failed_action_backs_off_like_a_crash():
    record = backoff.record_failure(
        backoff.record_failure(RestartRecord(), "no", 10.0), "no space", 20.0
    )
    assert (backoff.retry_at(record), record.problem) == (21.0, "no space")


@given(st.lists(st.floats(0, 50), max_size=30))
def test_backoff_never_exceeds_a_minute(gaps):
    record, now = RestartRecord(), 0.0
    for number, gap in enumerate(gaps):
        now += gap
        record = observe(record, replace(ALIVE, pid=number + 1), now)
        record = observe(record, exited(ALIVE), now)
    assert backoff.retry_at(record) <= now + backoff.MAX_BACKOFF


def after_operator_restart(*observations) -> RestartRecord:
    record = backoff.record_operator_restart(observe(RestartRecord(), ALIVE, 0), ALIVE)
    for now, container in enumerate(observations, start=1):
        record = observe(record, container, now)
    return record


@pytest.mark.parametrize("code", [0, 137, 143])
def test_operator_restart_is_no_crash(code):
    record = after_operator_restart(ALIVE, replace(exited(ALIVE), exit_code=code))
    assert (record.failures, record.problem, record.exit_code) == (0, "", None)
    record = observe(backoff.record_start(record, 3), replace(ALIVE, pid=99), 4)
    assert (record.restarts, record.consecutive_failures, record.problem) == (0, 0, "")


def test_operator_restart_is_no_crash_if_the_exit_was_not_observed():
    record = after_operator_restart(replace(ALIVE, pid=99, exit_reason="killed"))
    assert (record.restarts, record.problem) == (0, "")


def test_crash_after_an_operator_restart_counts():
    assert after_operator_restart(replace(ALIVE, pid=98), replace(ALIVE, pid=99)).restarts == 1
    stopped = backoff.record_start(after_operator_restart(exited(ALIVE)), 2)
    assert observe(stopped, exited(ALIVE), 3).failures == 1


def test_operator_restart_of_a_crashed_container_ends_only_its_backoff():
    before = crashes(3)
    assert backoff.record_operator_restart(before, exited(ALIVE)) == replace(before, failures=0)
