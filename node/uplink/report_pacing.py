"""Decides when a status report is sent, by comparing it with the last one that was sent.

Any difference is sent at once, except two that nothing waits for: the steps of an update
without a staged rollout, and a function's successful runs.
"""

import math
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Report
from edge.model import ReplicaStatus, conditions

PROGRESS_DELAY = 10.0
"""Seconds for which the steps of an update are not reported. Most updates end sooner.

The hub resends its documents after 20 s without a report.
"""
SHORT_RUN_MAX = 30.0
"""Seconds after which a function's unfinished run is reported."""
STARTUP_STATES = frozenset({"pulling", "starting"})
PLACEMENT_STREAMS = ("assignment/", "plan/")


class RoutineWork(Struct, frozen=True, kw_only=True):
    """The replicas whose routine changes may be reported late."""

    revisions: Mapping[str, int] = {}
    """Replica ID → its assigned revision, unless that has a staged rollout."""
    functions: AbstractSet[str] = frozenset()


class ReportPacer(Struct):
    """Remembers the last report that was sent. Times are monotonic."""

    report_every: float
    summary_every: float
    _sent: Report | None = None
    _sent_at: float = 0.0
    _progress_at: float = math.inf
    """When the first unreported step of an update was seen."""
    _success_at: float = math.inf
    """When the first unreported success of a function was seen."""
    _runs: dict[tuple[str, str], float] = field(default_factory=dict)
    """(Replica ID, name of the previous run) → when the unfinished run was first seen."""

    @property
    def long_run_at(self) -> float:
        """Return when a run that reports do not show yet stops being short."""
        return min(self._runs.values(), default=math.inf) + SHORT_RUN_MAX

    @property
    def has_unreported_success(self) -> bool:
        """Return whether a summary is pending, which the events of its runs can wait for."""
        return self._success_at < math.inf

    def schedule(self, report: Report, work: RoutineWork, now: float) -> tuple[Report, float]:
        """Return the report to send, and the latest time at which to send it."""
        sent = self._sent
        if sent is None:
            return report, now
        before = {each.slot: each for each in sent.replicas}
        functions = work.functions if self.summary_every else frozenset()
        idle = {slot: before[slot] for slot in functions & before.keys() if _is_idle(before[slot])}
        report = self._hide_short_runs(report, idle, now)
        due_at = min(self._deadlines(sent, report, replace(work, functions=idle.keys()), now))
        # A report without any change was requested for another reason, as by the periodic timer.
        if due_at == math.inf:
            return report, now
        return report, min(due_at, self._sent_at + self.report_every)

    def mark_sent(self, report: Report, now: float) -> None:
        self._sent = report
        self._sent_at = now
        self._progress_at = math.inf
        self._success_at = math.inf

    def _hide_short_runs(
        self, report: Report, idle: Mapping[str, ReplicaStatus], now: float
    ) -> Report:
        """Keep functions ``ready`` during short runs.

        A report that showed a run would need another one at its end. With two busy functions,
        that would never stop.
        """
        runs = {}
        replicas = []
        for status in report.replicas:
            shown = status
            before = idle.get(status.slot)
            if before and status.job and _is_first_attempt(before, status):
                key = (status.slot, status.job.run)
                began_at = self._runs.get(key, now)
                if now < began_at + SHORT_RUN_MAX:
                    runs[key] = began_at
                    shown = replace(before, job=status.job)
            replicas.append(shown)
        self._runs = runs
        return replace(report, replicas=tuple(replicas))

    def _deadlines(
        self, sent: Report, report: Report, work: RoutineWork, now: float
    ) -> Iterator[float]:
        """Yield the time by which each change must be reported."""
        yield self.long_run_at
        has_same_count = len(report.replicas) == len(sent.replicas)
        if _device_status(report) != _device_status(sent) or not has_same_count:
            yield now
            return
        if report.held != sent.held:
            yield self._delay_progress(now) if _has_only_update(sent, report, work) else now
        for before, after in zip(sent.replicas, report.replicas, strict=True):
            if after == before:
                continue
            if after.slot in work.functions and _is_success(before, after):
                self._success_at = min(self._success_at, now)
                yield self._success_at + self.summary_every
            elif after.slot in work.revisions and _is_update_step(before, after):
                yield self._delay_progress(now)
            else:
                yield now

    def _delay_progress(self, now: float) -> float:
        self._progress_at = min(self._progress_at, now)
        return self._progress_at + PROGRESS_DELAY


def _device_status(report: Report) -> Report:
    """Return the fields whose changes never wait.

    Routes to neighbours are left out: they are only displayed, and flap while a device is busy.
    """
    neighbours = tuple(replace(each, path="") for each in report.neighbours)
    return replace(report, seq=0, replicas=(), held=(), neighbours=neighbours)


def _has_only_update(sent: Report, report: Report, work: RoutineWork) -> bool:
    """Return whether all new documents belong to an update, whose result will be reported."""
    outdated = (each for each in sent.replicas if each.version < work.revisions.get(each.slot, 0))
    updated = {f"deployment/{each.deployment}" for each in outdated}
    changed = {each.stream for each in set(sent.held) ^ set(report.held)}
    return bool(updated) and all(each.startswith(PLACEMENT_STREAMS) for each in changed - updated)


def _is_update_step(before: ReplicaStatus, after: ReplicaStatus) -> bool:
    """Return whether a service is pulling or starting a revision, with no sign of trouble."""
    is_continued = after.version == before.version and before.state in STARTUP_STATES
    return (
        (after.version > before.version or is_continued)
        and after.state in STARTUP_STATES
        and (after.slot, after.term) == (before.slot, before.term)
        and (after.state == "pulling" or not after.reason)  # a failed pull is backing off
        and not (after.job or after.restarts)
        and all(each.kind == conditions.OLD_CONTAINER for each in after.conditions)
    )


def _is_idle(function: ReplicaStatus) -> bool:
    return function.state == "ready" and function.healthy


def _is_success(before: ReplicaStatus, after: ReplicaStatus) -> bool:
    return _is_idle(after) and _differs_only_by_runs(before, after)


def _is_first_attempt(before: ReplicaStatus, after: ReplicaStatus) -> bool:
    is_running = after.state in {"starting", "running"} and not after.reason
    return is_running and _differs_only_by_runs(before, after)


def _differs_only_by_runs(before: ReplicaStatus, after: ReplicaStatus) -> bool:
    """Return whether only runs changed a function's status, and neither status has a failure."""
    if not (before.job and after.job) or before.job.failures or after.job.failures:
        return False
    return before == replace(
        after,
        state=before.state,
        healthy=before.healthy,
        since=before.since,
        reason=before.reason,
        job=before.job,
    )
