"""A version that goes everywhere at once, as a rollout of one wave.

Its devices have no trial to tell of, so what the replicas do decides:

- Done: every expected replica runs the version, and is healthy if it can say so.
- Failed: a device said that it cannot run it, or that it ends again and again. Its last
  lines come with that. Devices of the first release do not say it: there a replica was
  started again so often that patience only hides the reason.
"""

from collections.abc import Mapping, Sequence

from edge.api.deployments import FailureRow, Status
from edge.api.nodes import ReplicaRow
from edge.ctl.hub.answers import Stage, Unit
from edge.ctl.output import units
from edge.model import WELL, Workload
from edge.names import workload_of
from edge.runs import needs

RESTARTS_MAX = 6
"""Restarts of one version before it counts as failed though its device does not say so.
That says it after three, and gets some time to read the last lines."""


def stage(status: Status, workloads: Sequence[Workload]) -> Stage:
    """Return where the newest version stands, with a unit for each replica it wants."""
    failing = {(each.slot, each.node): each for each in status.failures}
    jobs = _awaited(workloads)
    found = tuple(
        _unit(row, status.version, failing, is_job=row.workload in jobs)
        for row in status.replicas
        if row.wanted
    )
    # What has no device is explained by the hub, and nobody waits for it.
    is_up = all(each.proved for each in found if each.node)
    phase = "done" if is_up and _is_decided(status, workloads) else "rolling"
    return Stage(
        name=status.name,
        version=status.version,
        phase="failed" if any(each.bad for each in found) else phase,
        wave=1,
        waves=1,
        units=found,
    )


def _awaited(workloads: Sequence[Workload]) -> set[str]:
    """Return the jobs whose end a deploy waits for."""
    known = {each.name: each for each in workloads}
    causes = {e.name: known[needs.first(e.name, known)].run for e in workloads if e.run}
    return {name for name, cause in causes.items() if cause and cause.is_once}


def _unit(
    row: ReplicaRow,
    version: int,
    failing: Mapping[tuple[str, str], FailureRow],
    *,
    is_job: bool,
) -> Unit:
    """A replica without a health check is healthy while it runs: its node says so."""
    is_up = row.revision == version and row.state in WELL and row.healthy
    is_tried = row.revision == row.wanted == version and row.node != ""
    failure = None if row.healthy else failing.get((row.slot, row.node))
    is_worn = row.restarts >= RESTARTS_MAX and not row.healthy
    # Of a job, the failure with its last lines follows the state in a moment.
    is_refused = row.state == "failed" and not is_job
    reason = (failure.reason if failure else "") or row.reason
    return Unit(
        slot=row.slot,
        node=row.node,
        site=row.site,
        wave=1,
        version=row.revision,
        wanted=row.wanted,
        state=row.state,
        healthy=is_up,
        proved=is_up,
        bad=is_tried and (is_refused or is_worn or failure is not None),
        reason=units.restarted(reason, row.restarts) if not is_up else "",
        log=failure.log if failure else None,
    )


def _is_decided(status: Status, workloads: Sequence[Workload]) -> bool:
    """Return whether the hub has placed, or explained, every replica asked for."""
    placed = [workload_of(each.slot) for each in status.expected]
    failed = [each.workload for each in status.unplaced]
    return all(
        placed.count(each.name) + failed.count(each.name)
        >= (1 if each.every else each.replicas)
        for each in workloads
    )
