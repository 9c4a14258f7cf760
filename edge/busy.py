"""Decides which workloads a ``busy`` probe with ``updates = true`` protects from restarts."""

from edge.documents import Deployment
from edge.runs import dependencies


def is_protected(revision: Deployment, workload: str) -> bool:
    """Return whether a workload has such a probe, or is grouped with or needed by one that has."""
    return any(
        revision.together
        or each.name == workload
        or workload in dependencies.all_dependencies(revision.workloads_by_name, each.name)
        for each in revision.workloads
        if each.can_delay_updates
    )
