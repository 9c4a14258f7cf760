"""Bake time: when a revision passes or fails, and what survives a restart."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.rollout import bake_time
from node.rollout.bake_time import NO_BAKE_TIME, BakeCriteria, BakeState, BakeTracker, HealthSample
from node.rollout.failures import MAX_FAILURES_WITH_LOGS, FailureLog
from node.rollout.manager import BAKE_FILE
from tests.support import builders as a

SLOT = "web/web.1"
CRITERIA = BakeCriteria(version=2, healthy_for=10.0, deadline=60.0, can_roll_back=True)
NO_ROLLBACK = replace(CRITERIA, can_roll_back=False)
HEALTHY = HealthSample(
    slot=SLOT, version=2, has_begun=True, is_healthy=True, is_unhealthy=False, failures=0, reason=""
)
STARTING = replace(HEALTHY, is_healthy=False)
PULLING = replace(STARTING, has_begun=False)
UNHEALTHY = replace(STARTING, is_unhealthy=True, reason="answered 500")
CRASHED = replace(STARTING, failures=2, reason="ended with exit code 1")


def baking(criteria: BakeCriteria = CRITERIA, state: BakeState | None = None) -> BakeTracker:
    """Return the tracker of a device that was just assigned revision 2."""
    built = BakeTracker(state=state or BakeState())
    built.set_watched_replicas({SLOT: criteria}, {"web": 2})
    return built


def failed(criteria: BakeCriteria = CRITERIA, **changes: Any) -> BakeTracker:
    """Return the tracker after revision 2 has failed."""
    built = baking(criteria)
    built.evaluate([UNHEALTHY], 0.0)
    built.mark_failed(SLOT, "unhealthy: answered 500", a.NOW, **changes)
    built.set_watched_replicas({SLOT: criteria}, {"web": 2})
    return built


def restarted(tracker: BakeTracker, criteria: BakeCriteria = CRITERIA) -> BakeTracker:
    """Return the tracker that a restarted daemon loads from disk."""
    built = BakeTracker(
        state=msgspec.json.decode(BAKE_FILE.encode(tracker.state), type=BAKE_FILE.shape)
    )
    built.record_daemon_restart(a.NOW)
    built.set_watched_replicas({SLOT: criteria}, {"web": 2})
    return built


def test_passes_after_being_healthy_for_the_bake_time():
    tracker = baking()
    assert not tracker.evaluate([HEALTHY], 100.0).passed
    assert tracker.next_evaluation_time() == 110.0
    assert tracker.evaluate([HEALTHY], 110.0).passed == (SLOT,)
    assert tracker.has_passed(SLOT, 2)
    assert not tracker.state.watched


def test_unhealthy_sample_restarts_the_bake_time():
    tracker = baking()
    for at, sample in ((0.0, HEALTHY), (6.0, STARTING), (7.0, HEALTHY), (12.0, HEALTHY)):
        assert not tracker.evaluate([sample], at).passed
    assert tracker.evaluate([HEALTHY], 17.0).passed


def test_missing_sample_restarts_the_bake_time():
    tracker = baking()
    tracker.evaluate([HEALTHY], 0.0)
    tracker.evaluate([], 5.0)
    tracker.evaluate([HEALTHY], 6.0)
    assert not tracker.evaluate([HEALTHY], 11.0).passed


@pytest.mark.parametrize(
    ("sample", "reason"),
    [
        (UNHEALTHY, "unhealthy: answered 500"),
        (CRASHED, "did not stay up in 2 attempts: ended with exit code 1"),
        (replace(CRASHED, failures=1), ""),
        (STARTING, ""),
    ],
)
def test_fails_when_unhealthy_or_after_two_crashes(sample, reason):
    assert baking().evaluate([sample], 0.0).failing.get(SLOT, "") == reason


def test_fails_at_the_deadline():
    """Counted from the first start of its container."""
    tracker = baking()
    tracker.evaluate([STARTING], 100.0)
    assert tracker.next_evaluation_time() == 160.0
    assert not tracker.evaluate([STARTING], 159.0).failing
    assert tracker.evaluate([STARTING], 160.0).failing == {SLOT: "not healthy within 60 s"}


def test_pull_time_does_not_count_towards_the_deadline():
    tracker = baking()
    for at in (0.0, 1_000.0):
        assert not tracker.evaluate([PULLING], at).failing
    assert tracker.next_evaluation_time() is None
    tracker.evaluate([STARTING], 2_000.0)
    assert tracker.next_evaluation_time() == 2_060.0


def test_ignores_samples_of_the_previous_revision():
    tracker = baking()
    old = replace(UNHEALTHY, version=1)
    assert not tracker.evaluate([old, replace(old, slot="web/web.2")], 0.0).failing


def test_failure_is_reported_with_reason_and_log():
    sealed = a.model.SealedText(box="box", keys={})
    tracker = failed(log=FailureLog(plain="boom", sealed=sealed))
    assert tracker.failed_revisions == {("web", 2)}
    assert tracker.has_failed(SLOT, 2)
    assert tracker.failed_replica_revisions == {(SLOT, 2)}
    assert not tracker.baking_or_passed_revisions
    (failure,) = tracker.failures()
    assert (failure.version, failure.at, failure.sealed_log) == (2, a.NOW, sealed)
    assert tracker.failure_log_tail(failure) == "boom"
    assert failure.reason == "unhealthy: answered 500"
    assert not tracker.state.watched


def test_only_a_baking_revision_can_be_marked_failed():
    tracker = baking(replace(CRITERIA, version=3))
    tracker.evaluate([replace(HEALTHY, version=3)], 0.0)
    tracker.evaluate([replace(HEALTHY, version=3)], 10.0)
    assert tracker.mark_failed(SLOT, "too late", a.NOW) is None


def test_failed_revision_without_a_rollback_target_can_still_pass():
    tracker = failed(NO_ROLLBACK)
    assert tracker.state.watched
    assert not tracker.evaluate([UNHEALTHY], 100.0).failing
    assert tracker.next_evaluation_time() is None
    tracker.evaluate([HEALTHY], 200.0)
    tracker.evaluate([HEALTHY], 210.0)
    assert tracker.has_passed(SLOT, 2)
    assert not tracker.failures()


def test_failure_is_reported_until_a_newer_revision_passes():
    tracker = failed()
    tracker.set_watched_replicas({SLOT: NO_BAKE_TIME}, {"web": 2})
    assert tracker.failures()
    newer = replace(CRITERIA, version=3)
    tracker.set_watched_replicas({SLOT: newer}, {"web": 3})
    sample = replace(HEALTHY, version=3)
    tracker.evaluate([sample], 0.0)
    assert tracker.failures()
    tracker.evaluate([sample], 10.0)
    assert not tracker.failures()


@pytest.mark.parametrize(
    ("heads", "is_reported"), [({"web": 2}, True), ({"web": 3}, False), ({}, False)]
)
def test_failure_of_a_moved_slot_is_reported_while_its_revision_is_newest(heads, is_reported):
    """The slot must not return to this device at that revision."""
    tracker = failed()
    tracker.set_watched_replicas({}, heads)
    assert bool(tracker.failures()) is is_reported


def test_passed_revision_is_remembered_while_the_slot_is_assigned():
    tracker = BakeTracker(state=BakeState(proved={SLOT: 1}))
    tracker.set_watched_replicas({SLOT: CRITERIA}, {"web": 2})
    assert tracker.state.watched
    assert tracker.has_passed(SLOT, 1)
    tracker.set_watched_replicas({}, {"web": 2})
    assert tracker.state == BakeState()


def test_previous_revision_is_remembered_during_bake_time():
    tracker = BakeTracker()
    tracker.set_watched_replicas({SLOT: CRITERIA}, {"web": 2}, {SLOT: 1})
    assert tracker.baking_or_passed_revisions == {(SLOT, 2)}
    after = restarted(tracker)
    assert after.state.before == {SLOT: 1}
    after.evaluate([HEALTHY], 0.0)
    after.evaluate([HEALTHY], 10.0)
    assert not after.state.before
    after.set_watched_replicas({SLOT: CRITERIA}, {"web": 2}, {SLOT: 3})
    assert not after.state.before


def test_only_the_newest_failures_of_a_slot_are_kept():
    tracker = BakeTracker()
    for version in range(1, 7):
        tracker.set_watched_replicas({SLOT: replace(CRITERIA, version=version)}, {"web": version})
        tracker.mark_failed(SLOT, "no", a.NOW)
    assert [each.version for each in tracker.failures()] == [3, 4, 5, 6]
    tracker.set_watched_replicas({SLOT: replace(CRITERIA, version=7)}, {"web": 7})
    for at in (0.0, 10.0):
        tracker.evaluate([replace(HEALTHY, version=7)], at)
    assert not tracker.failures()


def test_daemon_restart_restarts_the_bake_time():
    tracker = baking()
    tracker.evaluate([HEALTHY], 100.0)
    after = restarted(tracker)
    assert not after.evaluate([HEALTHY], 109.0).passed
    assert after.evaluate([HEALTHY], 119.0).passed


def test_restarts_before_the_first_start_do_not_count():
    tracker = baking()
    tracker.mark_started(SLOT, 1)
    tracker.mark_started("web/other.1", 2)
    for _ in range(bake_time.MAX_DAEMON_RESTARTS):
        tracker = restarted(tracker)
    assert tracker.state.watched
    assert not tracker.failures()


def test_third_restart_fails_the_revision():
    """The revision may be what takes the device down."""
    tracker = baking()
    tracker.mark_started(SLOT, 2)
    for _ in range(bake_time.MAX_DAEMON_RESTARTS - 1):
        tracker = restarted(tracker)
        assert tracker.state.watched
    tracker = restarted(tracker)
    assert tracker.has_failed(SLOT, 2)
    assert "started 3 times" in tracker.failures()[0].reason


def test_failure_survives_a_restart():
    """Otherwise the device would retry the revision after each power cut."""
    after = restarted(failed())
    assert after.has_failed(SLOT, 2)
    assert not after.state.watched


def test_only_the_newest_failures_keep_their_logs():
    """All of them must fit into one report."""
    criteria = {f"web/web.{n}": CRITERIA for n in range(1, 12)}
    tracker = BakeTracker()
    tracker.set_watched_replicas(criteria, {"web": 2})
    for number, slot in enumerate(criteria):
        log = FailureLog(plain="boom", sealed=a.model.SealedText(box="", keys={}))
        tracker.mark_failed(slot, "no", a.NOW + number, log)
    reported = tracker.failures()
    logged = [each.slot for each in reported if each.sealed_log]
    assert logged == [each.slot for each in reported if tracker.failure_log_tail(each)]
    assert logged == sorted(list(criteria)[-MAX_FAILURES_WITH_LOGS:])


def test_deployment_without_a_rollout_has_no_bake_time():
    assert bake_time.bake_criteria(a.deployment(), can_roll_back=True) is NO_BAKE_TIME
    tracker = baking(NO_BAKE_TIME)
    assert not tracker.state.watched
    built = a.deployment(version=2, rollout=a.rollout(progress_deadline=60.0))
    assert bake_time.bake_criteria(built, can_roll_back=True) == CRITERIA


samples = st.sampled_from([HEALTHY, STARTING, PULLING, UNHEALTHY, CRASHED, None])
steps = st.lists(st.tuples(st.floats(0.0, 30.0), samples, st.booleans()), max_size=30)


@given(steps, st.sampled_from([CRITERIA, NO_ROLLBACK]))
def test_passes_only_after_one_uninterrupted_healthy_period(steps, criteria):
    tracker, now, healthy_since = baking(criteria), 0.0, None
    for gap, sample, is_restart in steps:
        now += gap
        if is_restart:
            tracker, healthy_since = restarted(tracker, criteria), None
        if not tracker.state.watched:
            break
        is_healthy = sample is not None and sample.is_healthy
        healthy_since = (now if healthy_since is None else healthy_since) if is_healthy else None
        result = tracker.evaluate([sample] if sample else [], now)
        is_long = healthy_since is not None and now >= healthy_since + criteria.healthy_for
        assert (SLOT in result.passed) == is_long
        for slot, reason in result.failing.items():
            assert tracker.mark_failed(slot, reason, a.NOW)
            tracker.set_watched_replicas({SLOT: criteria}, {"web": 2})
        assert not (tracker.has_failed(SLOT, 2) and tracker.has_passed(SLOT, 2))


@given(steps)
def test_started_bake_time_always_ends(steps):
    tracker, now, starts = baking(), 0.0, 0
    tracker.mark_started(SLOT, 2)
    for gap, sample, is_restart in steps:
        now += gap
        if is_restart and tracker.state.watched:
            tracker, starts = restarted(tracker), starts + 1
        result = tracker.evaluate([sample] if sample else [], now)
        if result.failing or result.passed:
            return
    if tracker.state.watched:
        assert starts < bake_time.MAX_DAEMON_RESTARTS
        tracker.evaluate([STARTING], now)
        assert tracker.evaluate([STARTING], now + CRITERIA.deadline).failing


@given(steps)
def test_failure_is_final_for_a_revision(steps):
    tracker, now = failed(), 100.0
    for gap, sample, is_restart in steps:
        now += gap
        tracker = restarted(tracker) if is_restart else tracker
        tracker.evaluate([sample] if sample else [], now)
        tracker.set_watched_replicas({SLOT: CRITERIA}, {"web": 2})
        assert tracker.has_failed(SLOT, 2)


@given(steps)
def test_state_round_trips(steps):
    tracker, now = baking(), 0.0
    for gap, sample, _ in steps:
        now += gap
        result = tracker.evaluate([sample] if sample else [], now)
        for slot, reason in result.failing.items():
            tracker.mark_failed(slot, reason, a.NOW)
        assert (
            msgspec.json.decode(BAKE_FILE.encode(tracker.state), type=BAKE_FILE.shape)
            == tracker.state
        )


def test_the_deadline_restarts_with_the_operating_hours() -> None:
    tracker = baking()
    tracker.evaluate([HEALTHY], 0.0)
    assert not tracker.evaluate([replace(STARTING, is_paused=True)], 100.0).failing
    assert tracker.next_evaluation_time() is None
    assert not tracker.evaluate([STARTING], 200.0).failing
    assert tracker.evaluate([STARTING], 260.0).failing
