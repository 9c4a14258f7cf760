"""Decides whether a deploy changes anything."""

from edge.ctl.deploy.revisions import finished_jobs, wave_resolution
from edge.documents import Deployment


def is_revision_unchanged(before: Deployment | None, after: Deployment) -> bool:
    """Return whether a new revision would be equivalent to the previous one."""
    if before is None or not wave_resolution.same_rollout_settings(before.rollout, after.rollout):
        return False
    old, new = (
        (finished_jobs.without_labels(e.workloads), e.together, e.scope, e.set, e.origins)
        for e in (before, after)
    )
    return old == new and (after.temporary or not before.temporary)
