"""Prevents two copies of a replica while its ``failover`` changes to or from ``strict``."""

from collections.abc import Mapping

from edge.documents import Plan
from edge.model import ReplicaPlace
from edge.names import NodeName, Slot
from edge.placement import colocation
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory
from hub.placement import fencing
from hub.placement.inputs import (
    CurrentPlacement,
    DesiredPlacement,
    PreviousPlacements,
    fencing_input,
    stored_spec,
    target_spec,
)
from hub.placement.moves import DeploymentsToSchedule, WorkloadSpec


def waits_to_leave_strict(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    places: Mapping[Slot, NodeName],
) -> dict[Slot, tuple[NodeName, str]]:
    """Return (new device, reason) for each replica that must wait to move out of ``strict`` mode.

    An update both moves such a replica within its site and changes its ``failover``. The new
    revision needs no lease, so only the hub can keep it from starting before the old device has
    stopped its copy.
    """
    waiting = {}
    for name, replica in fencing.former_owners(fencing_input(current), places):
        slot = Slot(replica.slot)
        # A member in transit is still unassigned, even if the rest of its group has arrived.
        assigned = {} if slot in current.in_transit else previous.get(slot, {})
        versions = (replica.version, *(each.version for each in assigned.values()))
        specs = (stored_spec(desired, slot, each) for each in versions)
        was_strict = all(each and each[1].failover == "strict" for each in specs)
        target = target_spec(desired, slot)
        if was_strict and target and target[1].failover != "strict":
            waiting[slot] = (places[slot], f"waits until {name} stops its copy of the replica")
    return waiting


def unleased_group(
    targets: DeploymentsToSchedule,
    history: RevisionHistory,
    last: Plan | None,
    holder: DeviceStatus,
    place: ReplicaPlace,
) -> str:
    """Return a replica's group key if the replica is becoming ``strict`` and has no lease yet.

    That is so while its device, ``holder``, still reports a revision with ``failover = "none"``.
    Otherwise the result is "". Replicas that fail over together have the same key. ``last`` is the
    last failover plan of the device's site.
    """
    spec = targets.spec_for_replica(place.slot, place.version)
    if spec is None or spec[1].failover != "strict":
        return ""
    version = next((e.version for e in holder.replicas if e.slot == place.slot), place.version)
    if version == place.version:
        return ""
    listed = next((e for e in last.slots if e.slot == place.slot), None) if last else None
    if listed and listed.term and listed.version == place.version:
        return ""  # it has a lease already, and keeps it if it alone rolls back
    if reported := history.find_spec(place.deployment, version, place.slot):
        is_unleased = reported[1].failover == "none"
    else:  # the revision was pruned, so the last decision stands
        is_unleased = listed is not None and not listed.term
    return group_key(spec, place.slot) if is_unleased else ""


def group_key(spec: WorkloadSpec, slot: str) -> str:
    """Return a key that is the same for the replicas that fail over together."""
    deployment, _ = spec
    if not deployment.together:
        return slot
    return f"{deployment.name}/{colocation.colocation_group_key(slot)}"
