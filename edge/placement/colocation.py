"""Co-location (affinity): workloads that are placed, moved and failed over as one.

All their replicas are on one device. For per-device and per-site workloads, the
co-located replica IDs have the same suffix: ``@n1``, ``~shop-7``.
"""

from collections.abc import Iterable, Iterator
from typing import Protocol

from edge.documents import schemas
from edge.model import Workload
from edge.names import Slot, deployment_of, parts_of
from edge.placement import slot_kinds
from edge.placement.filters import Ask


class Request(Protocol):
    """A deployment to be scheduled, such as `edge.documents.Deployment`."""

    @property
    def name(self) -> str:
        """Return the deployment's name, which is unique among the requests."""

    @property
    def workloads(self) -> tuple[Workload, ...]:
        """Return the deployment's workloads."""

    @property
    def together(self) -> bool:
        """Return whether all of the deployment's workloads must run on the same device."""


def colocated_workloads(request: Request, workload: Workload) -> tuple[Workload, ...]:
    """Return ``workload`` and the workloads that must share its device, sorted by name."""
    if not request.together:
        return (workload,)
    members = filter(slot_kinds.is_active, request.workloads)
    return tuple(sorted(members, key=lambda each: each.name))


def ask(
    request: Request,
    workload: Workload,
    needs: tuple[int, str] = (schemas.FIRST_SCHEMA, ""),
    copy: int = 1,
) -> Ask:
    """Build the scheduling request for a replica and the replicas co-located with it.

    ``copy`` is the replica's number, if it has one.
    """
    if not request.together:
        return Ask(deployment=request.name, workload=workload, needs=needs)
    own = 0 if workload.every else copy
    others = tuple(
        Ask(deployment=request.name, workload=each, needs=needs, copy=number)
        for each in colocated_workloads(request, workload)
        for number in _numbers(each)
        if (each.name, number) != (workload.name, own)
    )
    return Ask(deployment=request.name, workload=workload, needs=needs, copy=own, beside=others)


def _numbers(workload: Workload) -> Iterable[int]:
    """Return the numbers of a workload's replicas; (0,) for a per-device or per-site workload."""
    return (0,) if workload.every else range(1, workload.replicas + 1)


def colocated_replicas(request: Ask, slot: Slot) -> Iterator[tuple[Slot, Ask]]:
    """Yield the IDs and scheduling requests of a replica and those co-located with it."""
    yield slot, request
    for member in request.beside:
        yield colocated_replica_id(slot, member), member


def colocated_replica_id(slot: Slot, other: Ask) -> Slot:
    """Return the ID of the replica of ``other`` that must share a device with ``slot``."""
    _, separator, suffix = parts_of(slot)
    name = f"{other.workload.name}{separator}{other.copy or suffix}"
    return Slot(f"{deployment_of(slot)}/{name}")


def replica_number(slot: str) -> int:
    """Return the number in a replica ID; 0 for a per-device or per-site replica."""
    _, separator, suffix = parts_of(slot)
    return int(suffix) if separator == "." else 0


def colocation_group_key(slot: str) -> str:
    """Return a key that is the same for all replicas that must share a device."""
    _, separator, suffix = parts_of(slot)
    return separator if separator == "." else f"{separator}{suffix}"
