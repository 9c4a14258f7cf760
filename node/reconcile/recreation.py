"""Decides when a container is recreated instead of restarted.

A file that an earlier process left behind, such as a PID file, can make every start fail. A crash
loop gets one new container: if that fails too, the files were not the cause.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct, field

from node.containers import written_files
from node.reconcile.backoff import RestartRecord

FAILURES_WITH_TEMPORARY_FILES = 4
"""By then, a rollout has rolled back, and a crash loop has been reported with its log."""
FAILURES_WITH_OTHER_FILES = 10
"""About three minutes of backoff, so that a dependency that starts slowly costs no data."""


class _CrashLoop(Struct, frozen=True):
    subject: str
    container: str
    checked_at_failures: int
    needs_recreation: bool


class RecreationTracker(Struct):
    """The containers to recreate, for a crash loop or at an operator's request."""

    requested: set[str] = field(default_factory=set)
    """The IDs of the containers that operators are waiting to see recreated."""
    _loops: dict[str, _CrashLoop] = field(default_factory=dict)
    """By `Replica.key`."""

    def containers(self) -> frozenset[str]:
        """Return the IDs of the containers that must not be started again."""
        looping = (each.container for each in self._loops.values() if each.needs_recreation)
        return frozenset((*self.requested, *looping))

    def forget_ended_loops(self, history: Mapping[str, RestartRecord]) -> None:
        for key, loop in tuple(self._loops.items()):
            record = history.get(key, RestartRecord())
            if record.subject != loop.subject or record.failures < loop.checked_at_failures:
                del self._loops[key]

    def is_check_due(self, key: str, record: RestartRecord) -> bool:
        """Return whether to list the files that a replica's container has written."""
        loop = self._loops.get(key)
        if loop is None:
            return record.failures >= FAILURES_WITH_TEMPORARY_FILES
        is_second_due = loop.checked_at_failures < FAILURES_WITH_OTHER_FILES <= record.failures
        return is_second_due and not loop.needs_recreation

    def record_files(
        self, key: str, record: RestartRecord, container: str, paths: Collection[str] | None
    ) -> None:
        """Decide from the files that a container has written; None if they are unknown."""
        is_due = record.failures >= FAILURES_WITH_OTHER_FILES
        if paths is not None:
            is_due = bool(paths) and (is_due or all(map(written_files.is_temporary, paths)))
        self._loops[key] = _CrashLoop(record.subject, container, record.failures, is_due)
