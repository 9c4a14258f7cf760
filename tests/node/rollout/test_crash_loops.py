"""What ends again and again without a trial is told once."""

from msgspec.structs import replace

from edge.model import Failure
from node.rollout.bake_time import HealthSample
from node.rollout.crash_loops import CRASH_LOOP_THRESHOLD, CrashLoopTracker

ILL = HealthSample(
    slot="web/web.1",
    version=1,
    has_begun=True,
    is_healthy=False,
    is_unhealthy=False,
    failures=CRASH_LOOP_THRESHOLD,
    reason="ended with exit code 3",
    consecutive_failures=CRASH_LOOP_THRESHOLD,
)
TOLD = Failure(slot=ILL.slot, deployment="web", version=1, reason=ILL.reason)


def test_the_third_end_in_a_row_is_told():
    """Two are what waiting for a slow database takes."""
    assert CrashLoopTracker().detect([ILL]) == {ILL.slot: ILL.reason}
    assert not CrashLoopTracker().detect(
        [replace(ILL, consecutive_failures=CRASH_LOOP_THRESHOLD - 1)]
    )


def test_what_works_has_nothing_to_tell():
    """However often it ended before."""
    assert not CrashLoopTracker().detect([replace(ILL, is_healthy=True)])


def test_it_is_told_once():
    """Also if it works for a moment between its ends."""
    loops = CrashLoopTracker()
    loops.add(TOLD)
    for look in (ILL, replace(ILL, is_healthy=True), ILL):
        assert not loops.detect([look])
    assert loops.reported == {ILL.slot: TOLD}


def test_a_good_run_and_another_version_are_a_new_beginning():
    """What was told of before is over."""
    for look in (
        replace(ILL, consecutive_failures=0),
        replace(ILL, version=2, consecutive_failures=0),
    ):
        loops = CrashLoopTracker()
        loops.add(TOLD)
        loops.detect([look])
        assert not loops.reported
