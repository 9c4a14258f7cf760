"""Finds what this device needs for the layout switch that the hub has announced.

The device pulls the images of its future replicas, and asks the ``busy`` probes of those that will
stop. It creates no container, because the site still has its old layout.
"""

from collections.abc import Callable, Iterable

from msgspec import Struct

from edge.documents import Deployment
from edge.model import ReplicaPlace
from edge.model.switches import Upcoming
from edge.names import workload_of
from edge.placement import layouts
from edge.placement.replica_revisions import RevisionsByKey
from node.containers.replica import Replica
from node.desired import restart_requests
from node.desired.restart_requests import RestartRequest


class Preparation(Struct, frozen=True, kw_only=True):
    """What this device needs before a switch."""

    target: Deployment
    replicas: tuple[Replica, ...]
    """Its future replicas."""
    stopping: tuple[ReplicaPlace, ...]
    """The local replicas that will stop."""
    requests: frozenset[RestartRequest]
    """The stops that a busy application may delay."""


def future_places(notice: Upcoming) -> list[ReplicaPlace]:
    name = notice.deployment
    version = notice.revision
    return [
        ReplicaPlace(
            slot=slot, deployment=name, workload=workload_of(slot), version=version, term=1
        )
        for slot in notice.slots
    ]


def prepare(
    target: Deployment,
    replicas: tuple[Replica, ...],
    assigned: Iterable[ReplicaPlace],
    revisions: RevisionsByKey,
    is_stopped: Callable[[str], bool],
) -> Preparation:
    """Return what the device needs to get from its ``assigned`` replicas to the future ones."""
    name = target.name
    running = [each for each in revisions.values() if each.name == name]
    local = [each for each in assigned if each.deployment == name]
    versions = {each.version for each in local}
    change = layouts.compare((e for e in running if e.version in versions), target)
    stopping = tuple(each for each in local if each.workload in change.workloads)
    requests = frozenset(
        RestartRequest(each.slot, "update", target.version)
        for each in stopping
        if restart_requests.is_protected(name, each.workload, running) and not is_stopped(each.slot)
    )
    return Preparation(target=target, replicas=replicas, stopping=stopping, requests=requests)
