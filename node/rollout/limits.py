"""Checks whether a slot may run here, under the limits that the operator signed.

A slot outside its revision's labels, sites or replica count is refused.
`node.desired.assigned` applies these checks to a whole assignment.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Self

from msgspec import Struct, field
from msgspec.structs import replace

from edge import placement
from edge.documents import Deployment, Scheduling
from edge.model import ReplicaPlace, Workload
from edge.names import SLOT, SiteName
from edge.placement import colocation, slot_kinds
from edge.trust import Refused
from node.rollout.revision_rules import Revisions, RolloutGates

AssignedSlots = Mapping[str, ReplicaPlace]


class SlotOwnership(Struct, frozen=True, kw_only=True):
    """The owners of the movable slots, as decided by failover (`node.failover`)."""

    ours: Mapping[str, int] = field(default_factory=dict)
    """Slots of this device, with their terms."""
    others: frozenset[str] = frozenset()
    """Slots of other devices."""
    versions: Mapping[str, int] = field(default_factory=dict)
    """The revision that each slot last ran on its previous owner, if known."""

    @property
    def slots(self) -> frozenset[str]:
        """Return all slots, on this device or on others."""
        return self.others | self.ours.keys()

    def without(self, slots: AbstractSet[str]) -> Self:
        """Return a copy without the given slots of this device."""
        ours = {slot: term for slot, term in self.ours.items() if slot not in slots}
        return replace(self, ours=ours)


class DeviceStatus(Struct, frozen=True, kw_only=True):
    """The device's site, labels (facts included) and scheduling state."""

    name: str
    site: str
    labels: Mapping[str, str]
    scheduling: Scheduling = "active"
    is_ready: bool = True
    is_revoked: bool = False
    planned: frozenset[str] = frozenset()
    """Slots in the hub's plan for its site."""
    ownership: SlotOwnership = field(default_factory=SlotOwnership)
    rollout_gates: RolloutGates = field(default_factory=RolloutGates)


class SignedLimits(Struct, frozen=True, kw_only=True):
    """The signed deployments, and the device that they are checked against."""

    deployments: Mapping[str, Deployment]
    """The newest revision of each deployment, by name."""
    device: DeviceStatus
    revisions: Revisions

    def deployment_for(self, place: ReplicaPlace) -> Deployment | None:
        """Return the document of a slot's exact revision, or None if it is missing."""
        newest = self.deployments.get(place.deployment)
        if newest is not None and newest.version == place.version:
            return newest
        return self.revisions.get((place.deployment, place.version))


def check_limits(place: ReplicaPlace, limits: SignedLimits) -> Refused | None:
    """Return a refusal if a slot exceeds its revision's signed limits, or else None."""
    signed = limits.deployment_for(place)
    if signed is None:
        about = f"revision {place.version} of deployment {place.deployment!r}"
        return out_of_limits(place, f"this device has no signed {about}")
    workload = workload_of(place, signed)
    if workload is None:
        return out_of_limits(place, f"the deployment has no workload {place.workload!r}")
    if problem := slot_problem(place, workload, limits.device):
        return out_of_limits(place, problem)
    return check_eligibility(place, signed, limits.device)


def workload_of(place: ReplicaPlace, deployment: Deployment) -> Workload | None:
    """Return a slot's workload in a deployment, or None if it has none."""
    return next((each for each in deployment.workloads if each.name == place.workload), None)


def slot_problem(place: ReplicaPlace, workload: Workload, status: DeviceStatus) -> str:
    """Return why the slot is invalid for this workload and device, or ""."""
    match = SLOT.fullmatch(place.slot)
    owner = (place.deployment, place.workload)
    if match is None or (match["deployment"], match["workload"]) != owner:
        return "the slot belongs to another workload"
    if not slot_kinds.has_slot(workload, place.slot):
        return f"the operator signed {slot_kinds.describe_replicas(workload)}"
    if match["node"] not in {None, status.name}:
        return "the slot belongs to another node"
    if match["site"] not in {None, status.site}:
        return "the slot belongs to another site"
    return ""


def check_eligibility(
    place: ReplicaPlace, signed: Deployment, status: DeviceStatus
) -> Refused | None:
    """Return a refusal if the device's site or labels do not suit the workload.

    The workloads that it must be co-located with are checked too.
    """
    workload = workload_of(place, signed)
    for member in colocation.colocated_workloads(signed, workload) if workload else ():
        problem = placement.eligible(member, site=SiteName(status.site), labels=dict(status.labels))
        if problem:
            prefix = "" if member is workload else f"{member.name}: "
            return out_of_limits(place, f"{prefix}{problem}")
    return None


def out_of_limits(place: ReplicaPlace, problem: str) -> Refused:
    """Return the refusal for an assignment that exceeds the signed limits."""
    sentence = f"cannot run {place.slot} as assigned: {problem}"
    return Refused(reason="out-of-limits", problem=sentence, kind="assignment")
