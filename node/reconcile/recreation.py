"""Decides when a container is recreated instead of restarted.

A file that an earlier process left behind, such as a PID file, can make every start fail. A crash
loop gets one new container: if that fails too, the files were not the cause. A container that may
hold data is kept, because an outage of a dependency causes a crash loop too.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from node.containers import written_files
from node.reconcile.backoff import RestartRecord

FAILURES_BEFORE_CHECK = 4
"""By then, a rollout has rolled back, and a crash loop has been reported with its log."""
FAILURES_BEFORE_RECHECK = 10
"""After about three minutes of backoff, in case Podman could not list the files at first."""


class _CrashLoop(Struct, frozen=True):
    subject: str
    container: str
    checked_at_failures: int
    needs_recreation: bool = False
    advice: str = ""
    """How to recreate a container that is kept for its data."""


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

    def advice(self) -> dict[str, str]:
        """Return container ID → advice, for the containers that are kept for their data."""
        return {each.container: each.advice for each in self._loops.values() if each.advice}

    def forget_ended_loops(self, history: Mapping[str, RestartRecord]) -> None:
        for key, loop in tuple(self._loops.items()):
            record = history.get(key, RestartRecord())
            if record.subject != loop.subject or record.failures < loop.checked_at_failures:
                del self._loops[key]

    def is_check_due(self, key: str, record: RestartRecord) -> bool:
        """Return whether to list the files that a replica's container has written."""
        loop = self._loops.get(key)
        if loop is None:
            return record.failures >= FAILURES_BEFORE_CHECK
        is_second_due = loop.checked_at_failures < FAILURES_BEFORE_RECHECK <= record.failures
        return is_second_due and not loop.needs_recreation

    def record_files(
        self, key: str, record: RestartRecord, container: str, paths: Collection[str] | None
    ) -> None:
        """Decide from the files that a container has written; None if they are unknown."""
        self._decide(key, _CrashLoop(record.subject, container, record.failures), paths)

    def confirm_removal(self, container: str, paths: Collection[str] | None) -> bool:
        """Return False, and keep the container, if it has written data since it was selected."""
        if container in self.requested or not written_files.may_hold_data(paths):
            return True
        for key, loop in self._loops.items():
            if loop.container == container and loop.needs_recreation:
                self._decide(key, loop, paths)
                return False
        return True

    def _decide(self, key: str, loop: _CrashLoop, paths: Collection[str] | None) -> None:
        advice = ""
        if written_files.may_hold_data(paths):
            command = written_files.describe_recreation(key, paths)
            advice = f"if a stale file is the cause, run {command}"
        self._loops[key] = replace(loop, needs_recreation=bool(paths) and not advice, advice=advice)
