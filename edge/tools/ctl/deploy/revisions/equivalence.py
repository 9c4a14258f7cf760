"""Decides whether a deploy changes anything."""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.placement import colocation
from edge.tools.ctl.deploy.revisions import finished_jobs, overrides, stored_holds, wave_resolution


def is_revision_unchanged(before: Deployment | None, after: Deployment) -> bool:
    """Return whether a new revision would be equivalent to the previous one."""
    if before is None or not wave_resolution.same_rollout_settings(before.rollout, after.rollout):
        return False
    if before.workloads != after.workloads:
        workloads = map(control_labels.without_leave_data, before.workloads)
        before = replace(before, workloads=tuple(workloads))
    old, new = (
        (finished_jobs.without_labels(e.workloads), e.together, e.scope, e.set, e.origins)
        for e in (before, after)
    )
    return old == new and (after.temporary or not before.temporary)


def has_same_workloads(deployed: Deployment, request: colocation.Request) -> bool:
    """Return whether a file's workloads are the deployed ones, apart from what commands changed.

    Such commands are `scale`, `stop`, `move` and `rollout hold`.
    """
    old, new = (_as_written(each.workloads) for each in (deployed, request))
    return old == new and deployed.together == request.together


def _as_written(workloads: Sequence[Workload]) -> list[Workload]:
    unmoved = map(control_labels.without_move_requests, stored_holds.without_holds(workloads))
    return list(map(overrides.without_overrides, unmoved))
