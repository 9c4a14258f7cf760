"""Stops the second copy of a replica, after a rollback to a revision without failover.

If the replica failed over before the rollback, two devices may run it. The hub sends the rollback
only to the one that it regards as the owner. The usual conflict resolution does not stop the other,
because it ignores a *pinned* copy: one with ``failover = "none"``.
"""

from msgspec.structs import replace

from edge.model import ReplicaPlace
from edge.placement import volumes
from node.rollout.limits import PlacementRules


def yields_to(place: ReplicaPlace, rival: tuple[int, int], rules: PlacementRules) -> bool:
    """Return whether the local replica ``place`` must stop for a neighbour's rolled-back copy.

    ``rival`` is the (revision, term) of that copy. The local replica stops if that revision is the
    rollback target and has no failover.

    A replica with an unreplicated volume keeps running if the neighbour has a higher term. The
    neighbour then took it over from here, and may have started with an empty volume.
    """
    version, term = rival
    workload = rules.workload(place)
    if workload is None or not version or version != _pinning_revision(place, rules):
        return False
    has_only_original = volumes.named_volumes(workload) and not workload.replication
    return not (has_only_original and place.term < term)


def is_duplicate(place: ReplicaPlace, rules: PlacementRules) -> bool:
    """Return whether a replica that this device took over is a second copy after a rollback.

    The rollback target has no failover, and the replica now belongs to another device, so this copy
    must stop. That needs its own rule: the hub never assigned the replica to this device, so no
    change of the assignment would remove it.
    """
    if place.term <= 1 or place.slot not in rules.device.ownership.handed_over:
        return False
    workload = rules.workload(place)
    planned = rules.device.planned.get(place.slot)
    if workload and workload.failover == "none":  # only this device has rolled back
        return bool(planned and planned.term > place.term and planned.node != rules.device.name)
    return bool(_pinning_revision(place, rules))


def _pinning_revision(place: ReplicaPlace, rules: PlacementRules) -> int:
    """Return a replica's rollback target if the rollback switches its failover off, or else 0.

    The result stays 0 while the failover plan lists the replica at another revision. The hub has
    not chosen an owner yet, so both devices could stop the replica.
    """
    newest = rules.deployments.get(place.deployment)
    if newest is None or not 0 < newest.fallback < place.version:
        return 0
    planned = rules.device.planned.get(place.slot)
    if planned and planned.version != newest.fallback:
        return 0  # until the hub has chosen an owner, both copies could yield
    workload = rules.workload(replace(place, version=newest.fallback))
    if workload is None or workload.failover != "none":
        return 0
    return newest.fallback if rules.device.rollout_gates.has_revision_failed(newest) else 0
