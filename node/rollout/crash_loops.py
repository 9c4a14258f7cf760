"""Detects and reports crash loops that no rollout watches.

Such a revision is not rolled back when it fails, but the operator still gets the same `Failure`
report as after failed rollout health checks. The report is only informational, so it is kept in
memory; after a daemon restart, further crashes produce it again.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.model import Failure
from node.rollout.bake_time import HealthSample

CRASH_LOOP_THRESHOLD = 3
"""Consecutive failures that count as a crash loop; a slow dependency causes 1 or 2."""


class CrashLoopTracker(Struct):
    """The crash-looping replicas that were already reported, by replica ID."""

    reported: dict[str, Failure] = field(default_factory=dict)

    def detect(self, samples: Iterable[HealthSample]) -> Mapping[str, str]:
        """Map replica ID to reason for each crash loop that is not yet reported.

        A loop is forgotten after a stable run or a change of revision. A replica that
        is briefly healthy between crashes is reported only once.
        """
        by_slot = {each.slot: each for each in samples}
        sampled = ((slot, each) for slot, each in self.reported.items() if slot in by_slot)
        self.reported = {slot: each for slot, each in sampled if _is_same_loop(each, by_slot[slot])}
        unreported = (by_slot[slot] for slot in sorted(by_slot) if slot not in self.reported)
        return {each.slot: each.reason for each in unreported if is_crash_looping(each)}

    def add(self, failure: Failure) -> None:
        """Record a reported crash loop, with its last log lines."""
        self.reported[failure.slot] = failure


def is_crash_looping(sample: HealthSample) -> bool:
    """Return whether a replica is unhealthy and has crashed several times in a row."""
    return not sample.is_healthy and sample.consecutive_failures >= CRASH_LOOP_THRESHOLD


def _is_same_loop(failure: Failure, sample: HealthSample) -> bool:
    return failure.version == sample.version and sample.consecutive_failures >= CRASH_LOOP_THRESHOLD
