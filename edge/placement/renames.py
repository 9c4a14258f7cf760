"""Finds the ``strict`` workloads that a revision may have renamed.

A lease belongs to a replica ID, so it does not keep a program from running under two names.
"""

from edge.documents import Deployment
from edge.model import Workload
from edge.placement.slot_kinds import replica_id_separator


def strict_predecessors(before: Deployment | None, after: Deployment) -> dict[str, set[str]]:
    """Map each added strict workload to the removed ones. A job never succeeds a service."""
    if before is None:
        return {}
    removed = _strict_only_in(before, after)
    return {
        new.name: {old.name for old in removed if bool(old.run) == bool(new.run)}
        for new in _strict_only_in(after, before)
    }


def _strict_only_in(revision: Deployment, other: Deployment) -> list[Workload]:
    """Return the strict workloads whose replica IDs differ by name or by ``every``."""
    known = {(each.name, replica_id_separator(each)) for each in other.workloads}
    strict = (each for each in revision.workloads if each.failover == "strict")
    return [each for each in strict if (each.name, replica_id_separator(each)) not in known]
