"""What operators signed for this device: whether a place may run here.

A place outside what was signed for its version (labels, sites, replica count) is
refused. What follows for the slots of this device is `node.desired.assigned`'s.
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
from edge.placement import slot_kinds, together
from edge.trust import Refused
from node.rollout.versions import Revisions, Staging

Places = Mapping[str, ReplicaPlace]


class Settled(Struct, frozen=True, kw_only=True):
    """Whose the slots that move are, as the site has settled it (`node.failover`)."""

    ours: Mapping[str, int] = field(default_factory=dict)
    """Slots of this device, with their terms."""
    others: frozenset[str] = frozenset()
    """Slots of other devices."""
    versions: Mapping[str, int] = field(default_factory=dict)
    """The version each slot had where it ran before, as far as this device knows."""

    @property
    def slots(self) -> frozenset[str]:
        """Return all of them."""
        return self.others | self.ours.keys()

    def without(self, slots: AbstractSet[str]) -> Self:
        """Return this without slots that an operator's word took away."""
        ours = {slot: term for slot, term in self.ours.items() if slot not in slots}
        return replace(self, ours=ours)


class Standing(Struct, frozen=True, kw_only=True):
    """What operators said of this device; ``labels`` include its own facts."""

    name: str
    site: str
    labels: Mapping[str, str]
    scheduling: Scheduling = "active"
    is_ready: bool = True
    is_revoked: bool = False
    planned: frozenset[str] = frozenset()
    """Slots in the hub's plan for its site."""
    settled: Settled = field(default_factory=Settled)
    staging: Staging = field(default_factory=Staging)


class Law(Struct, frozen=True, kw_only=True):
    """What was signed, and whom it is applied to."""

    deployments: Mapping[str, Deployment]
    """The newest of each, by name."""
    standing: Standing
    revisions: Revisions

    def signed(self, place: ReplicaPlace) -> Deployment | None:
        """Return the document of a place's very version, None if it is not held."""
        newest = self.deployments.get(place.deployment)
        if newest is not None and newest.version == place.version:
            return newest
        return self.revisions.get((place.deployment, place.version))


def beyond(place: ReplicaPlace, law: Law) -> Refused | None:
    """Return how a place goes beyond what the operator signed for its version."""
    signed = law.signed(place)
    if signed is None:
        about = f"revision {place.version} of deployment {place.deployment!r}"
        return refusal(place, f"no operator's {about} is held")
    workload = workload_of(place, signed)
    if workload is None:
        return refusal(place, f"the deployment has no workload {place.workload!r}")
    problem_with_slot = slot_problem(place, workload, law.standing)
    if problem_with_slot:
        return refusal(place, problem_with_slot)
    return unsuitable(place, signed, law.standing)


def workload_of(place: ReplicaPlace, deployment: Deployment) -> Workload | None:
    """Return the workload a place means."""
    for workload in deployment.workloads:
        if workload.name == place.workload:
            return workload
    return None


def slot_problem(place: ReplicaPlace, workload: Workload, standing: Standing) -> str:
    """Return why a workload has no such slot here, "" if it has."""
    match = SLOT.fullmatch(place.slot)
    if match is None or (match["deployment"], match["workload"]) != (
        place.deployment,
        place.workload,
    ):
        return "the slot is another workload's"
    if not slot_kinds.is_of(workload, place.slot):
        return f"the operator signed {slot_kinds.told(workload)}"
    if match["node"] not in {None, standing.name}:
        return "the slot is another node's"
    if match["site"] not in {None, standing.site}:
        return "the slot is another site's"
    return ""


def unsuitable(
    place: ReplicaPlace, signed: Deployment, standing: Standing
) -> Refused | None:
    """Return how this device is none that the operator signed for a workload.

    Or for one that it may not be without.
    """
    workload = workload_of(place, signed)
    for each in together.company(signed, workload) if workload else ():
        problem = placement.eligible(
            each, site=SiteName(standing.site), labels=dict(standing.labels)
        )
        if problem:
            whose = "" if each is workload else f"{each.name}: "
            return refusal(place, f"{whose}{problem}")
    return None


def refusal(place: ReplicaPlace, problem: str) -> Refused:
    """Return that the hub wanted more than the operator."""
    sentence = f"cannot run {place.slot} as assigned: {problem}"
    return Refused(reason="out-of-limits", problem=sentence, kind="assignment")
