"""Finds the predecessors of ``strict`` replicas (`edge.placement.renames`) for the scheduler.

The hub removes a predecessor in the decision that assigns its successor, and the site's voters
order the two. A predecessor at another site is fenced like a replica that moves.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations

from msgspec import Struct

from edge.documents import Deployment
from edge.names import Slot, deployment_of, parts_of
from edge.placement.renames import RevisionOutline, exclude_each_other, outline_revision
from edge.placement.replica_revisions import replica_spec
from hub.fleet.revisions import RevisionHistory
from hub.placement.moves import WorkloadSpec


class PlacedReplica(Struct, frozen=True, kw_only=True):
    """A ``strict`` replica that the scheduler is about to assign."""

    slot: Slot
    site: str
    outline: RevisionOutline
    priority: tuple[bool, bool, int]
    """Whether it has the rollout's target revision, whether it is assigned, and its revision."""


def replaced_replicas(replicas: Iterable[PlacedReplica]) -> set[Slot]:
    """Return the replicas that must not be assigned, because they would block another's lease."""
    groups: dict[tuple[str, str], list[PlacedReplica]] = {}
    for replica in sorted(replicas, key=lambda each: (each.priority, each.slot)):
        name = deployment_of(replica.slot)
        _, separator, number = parts_of(replica.slot)
        groups.setdefault((name, replica.site), []).append(replica)
        if separator == ".":
            groups.setdefault((name, separator + number), []).append(replica)
    return {
        old.slot
        for group in groups.values()
        for old, new in combinations(group, 2)
        if exclude_each_other((old.slot, old.outline), (new.slot, new.outline))
    }


def numbered_predecessors(
    slot: Slot, spec: WorkloadSpec, history: RevisionHistory
) -> Mapping[Slot, WorkloadSpec]:
    """Return the replicas of other revisions that a numbered replica excludes at every site."""
    _, separator, number = parts_of(slot)
    if separator != "." or spec[1].failover != "strict":
        return {}
    replica = (slot, outline_revision(*spec))
    return {
        other: other_spec
        for other, other_spec in _strict_replicas(history, spec[0].name, number)
        if exclude_each_other(replica, (other, outline_revision(*other_spec)))
    }


def _strict_replicas(
    history: RevisionHistory, name: str, number: str
) -> Iterator[tuple[Slot, WorkloadSpec]]:
    documents = (each.document for each in history.revisions(name))
    for revision in (each for each in documents if isinstance(each, Deployment)):
        for workload in revision.workloads:
            slot = Slot(f"{name}/{workload.name}.{number}")
            if workload.failover == "strict" and (spec := replica_spec(slot, 0, {}, revision)):
                yield slot, spec
