"""Decides whether deploying unchanged content needs a new revision, because it failed.

Devices never retry a revision that failed.
"""

from collections.abc import Iterable
from typing import Literal

from edge import workload_health
from edge.api.deployments import RolloutRow
from edge.api.nodes import ReplicaRow
from edge.ctl.rollout import outcome
from edge.documents import Deployment
from edge.trust import evidence

FailureExtent = Literal["", "partial", "rolled-back"]


def is_backing_off(newest: Deployment, rows: Iterable[ReplicaRow]) -> bool:
    """Return whether a replica of a service is waiting to retry after a failure.

    Its cause may be fixed by now. Only a new revision ends the wait and clears the old error.
    """
    services = {each.name for each in newest.workloads if not each.run}
    waiting = (newest.name, newest.version, "backing-off")
    return any(
        (e.deployment, e.revision, e.state) == waiting for e in rows if e.workload in services
    )


def has_empty_wave(newest: Deployment, status: RolloutRow | None) -> bool:
    """Return whether too few devices of the current wave still have a replica for it to pass."""
    if not (newest.rollout and status) or status.phase not in {"rolling", "paused"}:
        return False
    hosts = [evidence.Seen(node=each.node, proved=True) for each in status.units]
    is_last = status.wave >= status.waves
    return not (is_last or evidence.is_enough(newest.name, newest.rollout, status.wave, hosts))


def failure_extent(
    newest: Deployment, rollout: RolloutRow | None, rows: Iterable[ReplicaRow]
) -> FailureExtent:
    """Return whether a revision was rolled back everywhere, or failed for some replicas only."""
    if rollout is not None and rollout.version == newest.version:
        if rollout.phase in outcome.ROLLED_BACK_PHASES:
            return "rolled-back"
        if any(each.bad for each in rollout.units):
            return "partial"
    return "partial" if workload_health.failed_run_once_jobs(newest, rows) else ""
