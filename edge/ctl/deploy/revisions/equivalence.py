"""Decides whether a deploy changes anything."""

from msgspec.structs import replace

from edge import control_labels
from edge.ctl.deploy.revisions import finished_jobs, wave_resolution
from edge.documents import Deployment
from edge.model import Workload


def is_revision_unchanged(before: Deployment | None, after: Deployment) -> bool:
    """Return whether a new revision would be equivalent to the previous one."""
    if before is None or not wave_resolution.same_rollout_settings(before.rollout, after.rollout):
        return False
    if before.workloads != after.workloads:
        before = replace(before, workloads=tuple(map(_without_leave_data, before.workloads)))
    old, new = (
        (finished_jobs.without_labels(e.workloads), e.together, e.scope, e.set, e.origins)
        for e in (before, after)
    )
    return old == new and (after.temporary or not before.temporary)


def _without_leave_data(workload: Workload) -> Workload:
    """Drop the record of ``--leave-data``, which no manifest has."""
    keys = (e for e in workload.prefer if e.startswith(control_labels.LEAVE_DATA_LABEL_PREFIX))
    return control_labels.without_labels(workload, *keys)
