"""Stops the second copy of a replica that failed over, after a rollback switched failover off.

The hub sends the rollback only to the copy that it has accepted as the owner. No conflict rule
applies between a copy without failover (a *pinned* one) and one that fails over.
"""

from msgspec.structs import replace

from edge.model import ReplicaPlace
from edge.placement import volumes
from node.rollout.limits import PlacementRules


def yields_to(place: ReplicaPlace, rival: tuple[int, int], rules: PlacementRules) -> bool:
    """Return whether a replica must stop for a neighbour's copy; ``rival`` is (revision, term).

    A takeover may have started empty, so the earlier owner of an unreplicated volume never yields.
    """
    version, term = rival
    workload = rules.workload(place)
    if workload is None or not version or version != _pinning_revision(place, rules):
        return False
    has_only_original = volumes.named_volumes(workload) and not workload.replication
    return not (has_only_original and place.term < term)


def is_duplicate(place: ReplicaPlace, rules: PlacementRules) -> bool:
    """Return whether a taken-over replica must stop, as a rollback left it on another device.

    The hub has never assigned it to this device, so no assignment removes it.
    """
    if place.term <= 1 or place.slot not in rules.device.ownership.handed_over:
        return False
    workload = rules.workload(place)
    planned = rules.device.planned.get(place.slot)
    if workload and workload.failover == "none":  # only this device has rolled back
        return bool(planned and planned.term > place.term and planned.node != rules.device.name)
    return bool(_pinning_revision(place, rules))


def _pinning_revision(place: ReplicaPlace, rules: PlacementRules) -> int:
    """Return the revision that a rollback returns to if it has ``failover = "none"``, or 0."""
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
