"""Decides whether the replicas of a deploy without rollout waves stay up.

A crash-looping replica is healthy between its crashes, so one status is not enough. A replica must
stay healthy for a while if it has restarted, or if it is a new Compose service. Two failures of
Compose services do not end the deploy:

- A service that starts together with its dependency may fail until that is ready.
- A service that keeps exiting with 0 has done its work, so it only gets a warning.
"""

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.api.deployments import FailureRow, Status
from edge.api.nodes import ReplicaRow
from edge.model import Workload, conditions
from edge.rollout.health_timer import HealthTimer
from edge.runs.dependencies import DEPENDENCY_GRACE_SECONDS, starts_early
from edge.tools.ctl.hub.rollout_views import RolloutReplicaView, RolloutView
from edge.tools.ctl.rollout import all_at_once
from edge.util.text_utils import join_truncated

SETTLE_SECONDS = 2.0
"""How long a new Compose service must stay healthy, as it may fail just after its start."""
SETTLE_AFTER_RESTART_SECONDS = 5.0
SETTLE_AFTER_CRASH_LOOP_SECONDS = 60.0
"""The limit for a crash loop that began earlier; its device forgets it after this uptime too."""


class _History(Struct, kw_only=True):
    """What the watch has seen of one replica."""

    restarts: int
    settle_for: float
    was_crash_looping: bool
    """Whether a crash loop was already reported when the watch began."""
    health: HealthTimer = HealthTimer()
    failing_since: float | None = None


class StabilityTracker(Struct, kw_only=True):
    """Follows a revision's replicas over time; ``now`` is from a monotonic clock."""

    workloads: tuple[Workload, ...]
    is_compose: bool = False
    is_new: bool = False
    """Whether the revision was signed just now."""
    is_timing: bool = False
    """Whether the last review may turn out differently later, without any new status."""
    _histories: dict[tuple[str, str], _History] = field(default_factory=dict)

    def review(self, status: Status, now: float) -> RolloutView:
        """Return the revision's progress, in which only replicas that stay up have passed."""
        view = all_at_once.rollout_from_status(status, self.workloads)
        services = {each.name: each for each in self.workloads if each.run is None}
        failures = {(each.slot, each.node): each for each in status.failures}
        rows = {
            (row.slot, row.node): row
            for row in status.replicas
            if row.workload in services and row.revision == row.wanted == status.version
            if not conditions.find(row, conditions.SICK)
        }
        finished = self._exiting_with_zero(rows, failures)
        units = []
        self.is_timing = False
        for unit in view.units:
            key = (unit.slot, unit.node)
            if key in finished:
                units.append(replace(unit, bad=False, healthy=False, proved=False))
            elif row := rows.get(key):
                workload = services[row.workload]
                units.append(self._review(unit, row, workload, failures.get(key), now))
            else:
                units.append(unit)
        awaited = all_at_once.awaited_replicas(units)
        is_up = all(each.proved or (each.slot, each.node) in finished for each in awaited)
        phase = "done" if is_up and all_at_once.is_decided(status, self.workloads) else "rolling"
        remarks = (view.reason, _clean_exit_warning({rows[key].workload for key in finished}))
        return replace(
            view,
            units=tuple(units),
            phase="failed" if any(each.bad for each in units) else phase,
            reason="; ".join(filter(None, remarks)) if is_up else "",
        )

    def _exiting_with_zero(
        self,
        rows: Mapping[tuple[str, str], ReplicaRow],
        failures: Mapping[tuple[str, str], FailureRow],
    ) -> set[tuple[str, str]]:
        looping = (key for key in rows if self.is_compose and key in failures)
        return {key for key in looping if _has_exited_with_zero(rows[key])}

    def _review(
        self,
        unit: RolloutReplicaView,
        row: ReplicaRow,
        workload: Workload,
        failure: FailureRow | None,
        now: float,
    ) -> RolloutReplicaView:
        history = self._history(row, is_reported=failure is not None)
        has_restarted = row.restarts > history.restarts
        history.restarts = row.restarts
        if has_restarted:
            history.settle_for = SETTLE_AFTER_RESTART_SECONDS
        if has_restarted or not unit.healthy:
            history.health = HealthTimer()
        if unit.bad and (row.restarts or row.is_marked_unhealthy) and starts_early(workload):
            if history.failing_since is None:
                history.failing_since = now
            self.is_timing = True
            return replace(unit, bad=now >= history.failing_since + DEPENDENCY_GRACE_SECONDS)
        if not unit.healthy:
            return unit
        history.health = history.health.observe(now, is_healthy=True)
        is_suspect = history.was_crash_looping and failure is not None
        settle_for = SETTLE_AFTER_CRASH_LOOP_SECONDS if is_suspect else history.settle_for
        if history.health.has_passed(settle_for, now):
            return unit
        self.is_timing = True
        reason = "checking that it stays up" if row.restarts else ""
        return replace(unit, proved=False, reason=reason)

    def _history(self, row: ReplicaRow, *, is_reported: bool) -> _History:
        must_settle = row.restarts > 0 or (self.is_compose and self.is_new)
        first = _History(
            restarts=row.restarts,
            settle_for=SETTLE_SECONDS if must_settle else 0.0,
            was_crash_looping=is_reported and row.restarts > 0 and not self.is_new,
        )
        return self._histories.setdefault((row.slot, row.node), first)


def failing_replicas_problem(status: Status) -> str:
    """Return an error if replicas of a revision whose rollout has finished fail now, or ""."""
    looping = {(each.slot, each.node) for each in status.failures}
    failing = [
        f"{row.replica} on {row.node} ({row.reason})"
        for row in status.replicas
        if row.revision == row.wanted == status.version and not (row.healthy or row.job)
        if row.state in {"running", "backing-off"} or (row.slot, row.node) in looping
        if not (row.state in {"starting", "backing-off"} and _has_exited_with_zero(row))
    ]
    problem = f"revision {status.version} of {status.name} is deployed, but not healthy"
    return f"{problem}: {join_truncated(failing)}" if failing else ""


def _has_exited_with_zero(row: ReplicaRow) -> bool:
    return not row.is_marked_unhealthy and bool(conditions.find(row, conditions.EXIT, "0"))


def _clean_exit_warning(workloads: set[str]) -> str:
    if not workloads:
        return ""
    problem = f"{join_truncated(sorted(workloads))} keeps exiting with code 0 and is restarted"
    advice = 'to run it once, write `restart: "no"`; a server must stay in the foreground'
    return f"warning: {problem}; {advice}"
