"""Crash loop detection for deployments without a rollout."""

from msgspec.structs import replace

from edge.model import Failure
from node.rollout.bake_time import HealthSample
from node.rollout.crash_loops import CRASH_LOOP_THRESHOLD, CrashLoopTracker

CRASHING = HealthSample(
    slot="web/web.1",
    version=1,
    has_begun=True,
    is_healthy=False,
    is_unhealthy=False,
    failures=CRASH_LOOP_THRESHOLD,
    reason="ended with exit code 3",
    consecutive_failures=CRASH_LOOP_THRESHOLD,
)
REPORTED = Failure(slot=CRASHING.slot, deployment="web", version=1, reason=CRASHING.reason)


def test_third_consecutive_failure_is_a_crash_loop():
    """Waiting for a slow database can cause two."""
    assert CrashLoopTracker().detect([CRASHING]) == {CRASHING.slot: CRASHING.reason}
    assert not CrashLoopTracker().detect(
        [replace(CRASHING, consecutive_failures=CRASH_LOOP_THRESHOLD - 1)]
    )


def test_healthy_replica_is_not_a_crash_loop():
    assert not CrashLoopTracker().detect([replace(CRASHING, is_healthy=True)])


def test_crash_loop_is_reported_once():
    loops = CrashLoopTracker()
    loops.add(REPORTED)
    for sample in (CRASHING, replace(CRASHING, is_healthy=True), CRASHING):
        assert not loops.detect([sample])
    assert loops.reported == {CRASHING.slot: REPORTED}


def test_stable_run_or_new_revision_clears_the_report():
    for sample in (
        replace(CRASHING, consecutive_failures=0),
        replace(CRASHING, version=2, consecutive_failures=0),
    ):
        loops = CrashLoopTracker()
        loops.add(REPORTED)
        loops.detect([sample])
        assert not loops.reported
