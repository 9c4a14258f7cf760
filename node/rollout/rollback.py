"""Keeps what an automatic rollback needs: older revisions, and old blue-green replicas.

`node.rollout.revision_choice` chooses the revision to run when one fails on this device.
"""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Control
from edge.model import ReplicaPlace
from node.rollout import bake_time, blue_green, limits, revision_choice
from node.rollout.bake_time import NO_BAKE_TIME, BakeCriteria, BakeState, BakeTracker
from node.rollout.blue_green import BlueReplica, GreenRevision
from node.rollout.limits import AssignedReplicas, PlacementRules


def old_blue_green_replicas(places: AssignedReplicas, state: BakeState) -> tuple[ReplicaPlace, ...]:
    """Return the replicas whose old blue-green side still runs, at that old revision."""
    blues = (replace(each, version=state.blue_revision(each)) for each in places.values())
    return tuple(each for each in blues if each.version)


def rollback_targets(places: AssignedReplicas, state: BakeState) -> tuple[ReplicaPlace, ...]:
    """Return each replica at its previous revision, and at its old blue-green revision."""
    before = state.before
    previous = (replace(e, version=before[slot]) for slot, e in places.items() if slot in before)
    return (*previous, *old_blue_green_replicas(places, state))


def apply_only_rollbacks(
    places: AssignedReplicas, current: AssignedReplicas, bake: BakeTracker
) -> dict[str, ReplicaPlace]:
    """Return the ``current`` replicas, taking from ``places`` only those whose revision failed."""
    return {
        slot: places[slot] if slot in places and bake.has_failed(slot, place.version) else place
        for slot, place in current.items()
    }


def is_promoted(controls: Mapping[str, Control], name: str, version: int) -> bool:
    """Return whether an operator has promoted a revision."""
    control = controls.get(name)
    return control is not None and control.target == version and control.action == "promote"


class RollbackPolicy(Struct, frozen=True, kw_only=True):
    """Decides how new revisions are tested, and which old blue-green replicas to keep."""

    bake: BakeTracker
    controls: Mapping[str, Control]
    limits: PlacementRules

    def bake_criteria(self, place: ReplicaPlace) -> BakeCriteria:
        """Return how long a replica's new revision must stay healthy, and its deadline."""
        signed = self.limits.revisions.get((place.deployment, place.version))
        if signed is None or signed.effective_rollout is None:
            return NO_BAKE_TIME
        target = revision_choice.rollback_target(place, self.limits, self.bake.state)
        has_target = target is not None
        criteria = bake_time.bake_criteria(signed, can_roll_back=has_target)
        if signed.has_default_rollout and place.workload in signed.workloads_by_name:
            criteria = bake_time.default_criteria(signed, place.workload, can_roll_back=has_target)
        if self.is_unaffected(place):
            return replace(criteria, healthy_for=0.0, is_unaffected=True)
        return criteria

    def is_unaffected(self, place: ReplicaPlace) -> bool:
        """Return whether the switch to the revision in ``place`` has no effect on a replica.

        The switch then does not wait for an update window or for its turn within the disruption
        limits, and has no bake time.
        """
        return (place.slot, place.version) in self.limits.device.rollout_gates.unaffected

    def allowed_old_replicas(self, places: AssignedReplicas) -> tuple[ReplicaPlace, ...]:
        """Return the old blue-green replicas that still meet their signed placement rules."""
        return tuple(filter(self.limits.allows, old_blue_green_replicas(places, self.bake.state)))

    def choose_old_replicas_to_keep(
        self, places: AssignedReplicas, current: AssignedReplicas
    ) -> dict[str, BlueReplica]:
        """Return the old (blue) side of each replica that is in a blue-green rollout."""
        blues: dict[str, BlueReplica] = {}
        for slot, place in places.items():
            blue = self.bake.state.elders.get(slot)
            if blue is not None and blue.beside == place.version:
                blues[slot] = blue
                continue
            signed = self.limits.deployments.get(place.deployment)
            workload = limits.workload_of_replica(place, signed)
            if signed is None or workload is None or signed.version != place.version:
                continue
            if blue_green.keeps_old_replica(signed, workload):
                previous = current[slot].version if slot in current else 0
                green = self._green_revision(place, previous, signed.fallback)
                blues[slot] = blue_green.choose_blue_replica(green, blue)
        return blues

    def _green_revision(self, place: ReplicaPlace, previous: int, fallback: int) -> GreenRevision:
        back = fallback if self.limits.allows(replace(place, version=fallback)) else 0
        name = place.deployment
        return GreenRevision(
            version=place.version,
            previous=previous,
            rollback=back,
            is_promoted=is_promoted(self.controls, name, place.version),
            # Only the newest promotion is known. But a revision's rollback target is
            # the one that was serving when it was signed.
            was_promoted=back == previous or is_promoted(self.controls, name, previous),
        )
