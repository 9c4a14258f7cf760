"""Finds the ``strict`` workloads that a revision may have renamed.

A lease belongs to a replica ID, which changes with the workload's name and with ``every``. The old
and the new replica could thus each get a lease, and run at once. A rename is assumed if the old
revision lacks the new workload, and the new revision lacks the old one.
"""

from binascii import crc32
from typing import Annotated

from msgspec import Meta, Struct

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, parts_of
from edge.placement.slot_kinds import replica_id_separator

HASH_BYTES = 3
"""The size of a workload's hash; all 64 of a revision must fit into one lease request."""


class RevisionOutline(Struct, frozen=True, array_like=True):
    """A summary of a replica's revision, with just enough to recognise a renamed workload."""

    workloads: Annotated[bytes, Meta(max_length=64 * HASH_BYTES)]
    """The hashes of each workload's name and kind of replica ID."""
    is_job: bool = False

    def has_workload_of(self, slot: str) -> bool:
        wanted = _hash_workload(*parts_of(slot)[:2])
        offsets = range(0, len(self.workloads), HASH_BYTES)
        return any(self.workloads.startswith(wanted, offset) for offset in offsets)


def outline_revision(revision: Deployment, workload: Workload) -> RevisionOutline:
    """Return the summary of a revision that is used to recognise a rename of ``workload``."""
    hashes = (_hash_workload(e.name, replica_id_separator(e)) for e in revision.workloads)
    return RevisionOutline(b"".join(hashes), is_job=workload.run is not None)


def exclude_each_other(
    first: tuple[str, RevisionOutline], second: tuple[str, RevisionOutline]
) -> bool:
    """Return whether two ``strict`` replicas may be one replica before and after a rename.

    They must then not run at once. Each argument is a replica ID with a summary of its revision.
    For example, ``db.1`` can have become ``pg.1``, but not ``pg.2``. If ``every`` has changed, as
    from ``db.1`` to ``db~north``, any old replica can match any new one.
    """
    slot, outline = first
    other, other_outline = second
    if deployment_of(slot) != deployment_of(other) or outline.is_job != other_outline.is_job:
        return False
    _, separator, suffix = parts_of(slot)
    _, other_separator, other_suffix = parts_of(other)
    if separator == other_separator and suffix != other_suffix:
        return False
    return not (outline.has_workload_of(other) or other_outline.has_workload_of(slot))


def _hash_workload(name: str, separator: str) -> bytes:
    return crc32(f"{name}{separator}".encode()).to_bytes(4)[:HASH_BYTES]


def strict_predecessors(before: Deployment | None, after: Deployment) -> dict[str, set[str]]:
    """Map each added strict workload to the removed ones. A job never succeeds a service."""
    if before is None:
        return {}
    removed = strict_only_in(before, after)
    return {
        new.name: {old.name for old in removed if bool(old.run) == bool(new.run)}
        for new in strict_only_in(after, before)
    }


def strict_only_in(revision: Deployment, other: Deployment) -> list[Workload]:
    """Return the strict workloads whose replica IDs differ by name or by ``every``."""
    known = {(each.name, replica_id_separator(each)) for each in other.workloads}
    strict = (each for each in revision.workloads if each.failover == "strict")
    return [each for each in strict if (each.name, replica_id_separator(each)) not in known]
