"""Presents a deploy without rollout settings as a rollout of one wave.

Such a deploy has no bake time, so the replicas' current states decide its outcome:
- Done: every expected replica runs the revision, and passes its health check if it has one.
- Failed: a device reported a crash loop, or that it cannot run a replica. The oldest devices send
  no such report, so too many restarts also count as failure.

A job with a trigger only has to be ready for its next run. A failed last run is a warning.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from edge.api.deployments import FailureRow, Status
from edge.api.nodes import ReplicaRow
from edge.model import WELL, Run, Workload, conditions
from edge.names import site_and_number, workload_of
from edge.runs import dependencies
from edge.runs.history import FAILED_OUTCOMES
from edge.tools.ctl.hub.rollout_views import RolloutReplicaView, RolloutView
from edge.util import units
from edge.util.text_utils import join_truncated, without_advice

MAX_RESTARTS_BEFORE_FAILURE = 6
"""Restarts after which a replica counts as failed, even if its device reports no failure.

An up-to-date device reports a failure after three restarts. The higher limit gives it time to
collect the last log lines.
"""


def rollout_from_status(status: Status, workloads: Sequence[Workload]) -> RolloutView:
    """Derive the newest revision's rollout progress from the status of its replicas."""
    failing = {(each.slot, each.node): each for each in status.failures}
    jobs = dependencies.run_once_jobs(workloads)
    rows = [row for row in status.replicas if row.wanted]
    triggered = {each.name: each.run for each in workloads if each.run and each.name not in jobs}
    failed_runs = {row.slot for row in rows if _has_failed_run(row, triggered.get(row.workload))}
    rows = [replace(e, state="ready", healthy=True) if e.slot in failed_runs else e for e in rows]
    replicas = tuple(_unit(r, status.version, failing, is_job=r.workload in jobs) for r in rows)
    replicas = _with_missing_needs(replicas, status, workloads)
    warning = f"warning: the last run of {join_truncated(sorted(failed_runs))} failed"
    is_up = all(each.proved or each.waits_for for each in awaited_replicas(replicas))
    phase = "done" if is_up and is_decided(status, workloads) else "rolling"
    return RolloutView(
        name=status.name,
        version=status.version,
        phase="failed" if any(each.bad for each in replicas) else phase,
        reason=f"{warning}; see `edgectl runs {status.name}`" if failed_runs and is_up else "",
        wave=1,
        waves=1,
        units=replicas,
        switches=status.switches,
    )


def awaited_replicas(replicas: Sequence[RolloutReplicaView]) -> list[RolloutReplicaView]:
    """Return the replicas that must pass for a deploy to succeed.

    The hub explains the unscheduled ones. A closed site updates when it opens, and is awaited only
    if no other site can test its workload.
    """
    scheduled = [each for each in replicas if each.node and not each.missing_need]
    if not any(each.closed_until for each in replicas):
        return scheduled
    tested = {workload_of(e.slot) for e in scheduled if e.proved or not e.closed_until}
    untested = (e for e in replicas if e.closed_until and workload_of(e.slot) not in tested)
    return [*(each for each in scheduled if not each.closed_until), *untested]


def _with_missing_needs(
    replicas: Sequence[RolloutReplicaView], status: Status, workloads: Sequence[Workload]
) -> tuple[RolloutReplicaView, ...]:
    """Mark the replicas that wait, even indirectly, for a workload that their site cannot run."""
    if not status.unplaced:
        return tuple(replicas)
    known = {each.name: each for each in workloads}
    placed = {(workload_of(each.slot), each.site) for each in replicas if each.node}
    unplaced = {(each.workload, site_and_number(each.slot)[0]) for each in status.unplaced}
    absent = unplaced - placed
    required = {name: _required_workloads(known, name) for name in known}

    def find_missing(replica: RolloutReplicaView) -> str:
        needed = required.get(workload_of(replica.slot), ())
        return min((name for name in needed if (name, replica.site) in absent), default="")

    return tuple(
        replace(e, missing_need=find_missing(e)) if e.node and not e.proved else e for e in replicas
    )


def _required_workloads(known: Mapping[str, Workload], name: str) -> set[str]:
    """Return the workloads on other devices without which a workload, or one it needs, waits."""
    chain = {name, *dependencies.all_dependencies(known, name)} & known.keys()
    needs = (dependencies.parse_dependency(e) for each in chain for e in known[each].site_needs)
    return {each.workload for each in needs if each.outcome != "optional"}


def _has_failed_run(row: ReplicaRow, trigger: Run | None) -> bool:
    """Return whether a job is idle after a failed run, and will run again when triggered."""
    if trigger is None or row.job is None or row.state not in {"failed", "ready"}:
        return False
    # A schedule has no next time on a device that lacks its time zone.
    return row.job.outcome in FAILED_OUTCOMES and bool(row.job.next_at or not trigger.at)


def _unit(
    row: ReplicaRow, version: int, failing: Mapping[tuple[str, str], FailureRow], *, is_job: bool
) -> RolloutReplicaView:
    """Return a replica's rollout progress; without a health check, running counts as healthy."""
    is_up = row.revision == version and row.state in WELL and row.healthy
    is_current = row.revision == row.wanted == version and row.node != ""
    is_current &= not conditions.find(row, conditions.SICK)  # the revision is not at fault
    # A device that missed a revision or a deletion rolls back even without a rollback target.
    is_rolled_back = 0 < row.revision < row.wanted == version and (row.slot, row.node) in failing
    failure = None if row.healthy and not is_rolled_back else failing.get((row.slot, row.node))
    is_crash_looping = row.restarts >= MAX_RESTARTS_BEFORE_FAILURE and not row.healthy
    # For a job, the failure report with its log lines follows the state shortly.
    is_refused = row.state == "failed" and not is_job
    is_failing = is_current and (is_refused or is_crash_looping or failure is not None)
    reason = (failure.reason if failure else "") or row.reason
    if conditions.find(row, conditions.RECOVERY, "restore"):
        reason = without_advice(reason)  # the site may only have lost its uplink
    unverified = conditions.unverified_code(row) if row.revision == version else ""
    # A stop of an earlier revision may end with this one.
    is_stopped = conditions.is_stopped(row) and row.revision == version
    awaits_window = conditions.delay_code(row) == conditions.WINDOW_HOLD
    has_run = row.revision == version and conditions.find(row, conditions.CLOSED, "healthy")
    return RolloutReplicaView(
        slot=row.slot,
        node=row.node,
        site=conditions.find_value(row, conditions.CLOSED, "site") or row.site,
        wave=1,
        version=row.running_revision if conditions.is_closed(row) and not has_run else row.revision,
        wanted=row.wanted,
        state=row.state,
        healthy=is_up,
        proved=is_up or is_stopped or bool(has_run),
        online=not conditions.is_closed(row),
        closed_until=conditions.find_value(row, conditions.CLOSED, "until"),
        unverified=conditions.UNVERIFIED_STOPPED if is_stopped else unverified,
        waits_for=conditions.WINDOW_HOLD if awaits_window else "",
        bad=is_failing or (is_rolled_back and not conditions.is_stopped(row)),
        reason=units.format_reason_with_restarts(reason, row.restarts) if not is_up else "",
        log=failure.log if failure else None,
    )


def is_decided(status: Status, workloads: Sequence[Workload]) -> bool:
    """Return whether the hub has scheduled every replica, or reported why it cannot."""
    unassigned = {row.slot for row in status.replicas if not row.node}
    if unassigned - {each.slot for each in status.unplaced}:
        return False  # a strict replica is between two devices
    if status.held_sites:
        return True  # a workload may be meant only for those sites
    placed = [workload_of(each.slot) for each in status.expected]
    failed = [each.workload for each in status.unplaced]
    return all(
        placed.count(each.name) + failed.count(each.name) >= (1 if each.every else each.replicas)
        for each in workloads
    )
