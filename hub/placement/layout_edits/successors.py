"""Finds the predecessors of ``strict`` replicas for the scheduler.

`edge.placement.layout_edits.renames` defines predecessors and successors.

The hub removes a predecessor in the decision that assigns its successor, and the site's voters
order the two. A predecessor at another site is fenced like a replica that moves.
"""

from collections.abc import Iterable, Iterator
from itertools import combinations

from msgspec import Struct

from edge.documents import Deployment
from edge.names import Slot, deployment_of, parts_of
from edge.placement.layout_edits.renames import (
    RevisionOutline,
    exclude_each_other,
    outline_revision,
)
from hub.fleet.devices import DeviceStatus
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
    """Return the IDs of the ``strict`` replicas whose renamed successor is also in ``replicas``.

    The hub must unassign them, because the successor gets no lease while they run.
    """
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
        if len({each.outline.workloads for each in group}) > 1  # comparing all pairs is slow
        for old, new in combinations(group, 2)
        if exclude_each_other((old.slot, old.outline), (new.slot, new.outline))
    }


def stored_predecessors(
    slot: Slot, spec: WorkloadSpec, history: RevisionHistory
) -> dict[Slot, float]:
    """Return the IDs that a ``strict`` replica may have had before a rename, with lease lengths.

    They are looked up in the revisions that the hub still stores. A numbered replica (``db.1``) can
    move between sites, so it must wait for these IDs to stop at every site.
    """
    replica = (slot, outline_revision(*spec))
    return {
        other: other_spec[1].lease
        for other, other_spec in _strict_replicas(history, spec[0].name, parts_of(slot)[2])
        if exclude_each_other(replica, (other, outline_revision(*other_spec)))
    }


def pruned_predecessors(
    slot: Slot, spec: WorkloadSpec, history: RevisionHistory, devices: Iterable[DeviceStatus]
) -> dict[Slot, float]:
    """Return the reported replicas that may be this one under an old name, with a lease length.

    These are replicas whose workload no longer exists, and whose revision the hub has deleted.
    Without that revision, the hub cannot rule out that the workload was renamed to this one.
    """
    revision, workload = spec
    return {
        Slot(status.slot): workload.lease
        for device in devices
        for status in device.replicas
        if status.deployment == revision.name and not device.is_revoked
        if history.revision(revision.name, status.version) is None
        if status.workload not in revision.workloads_by_name
        if parts_of(status.slot)[1:] == parts_of(slot)[1:]
    }


def _strict_replicas(
    history: RevisionHistory, name: str, number: str
) -> Iterator[tuple[Slot, WorkloadSpec]]:
    documents = (each.document for each in history.revisions(name))
    for revision in (each for each in documents if isinstance(each, Deployment)):
        for workload in (each for each in revision.workloads if each.failover == "strict"):
            slot = Slot(f"{name}/{workload.name}.{number}")
            if spec := history.find_spec(name, revision.version, slot):
                yield slot, spec
