"""Automatic rollback: chooses the revision to run when one fails on this device.

Only signed revisions qualify: the deployment's rollback target, the revision that ran
before, or the old (blue) side of a blue-green rollout.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Control
from edge.model import ReplicaPlace
from node.rollout import bake_time, blue_green, limits
from node.rollout.bake_time import NO_BAKE_TIME, BakeCriteria, BakeState, BakeTracker
from node.rollout.blue_green import BlueReplica, GreenRevision
from node.rollout.limits import AssignedReplicas, PlacementRules


def old_blue_green_replicas(places: AssignedReplicas, state: BakeState) -> tuple[ReplicaPlace, ...]:
    """Return the replicas whose old blue-green side still runs, at that old revision."""
    blues = state.elders
    return tuple(
        replace(each, version=blues[slot].version)
        for slot, each in places.items()
        if slot in blues and blues[slot].version
        if blues[slot].beside == each.version
    )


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
    """Decides which revisions to roll back to, and which old blue-green replicas to keep."""

    bake: BakeTracker
    controls: Mapping[str, Control]
    limits: PlacementRules

    def roll_back_failed_revisions(
        self, places: AssignedReplicas, current: AssignedReplicas
    ) -> dict[str, ReplicaPlace]:
        """Return the replicas with each failed revision rolled back."""
        result = dict(places)
        for slot, place in places.items():
            if not self.bake.has_failed(slot, place.version):
                continue
            before = current.get(slot)
            if before is not None and before.version < place.version:
                result[slot] = replace(place, version=before.version)
            else:
                result[slot] = self._rollback_target(place) or place
        return result

    def bake_criteria(self, place: ReplicaPlace) -> BakeCriteria:
        """Return how long a replica's new revision must stay healthy, and its deadline."""
        signed = self.limits.revisions.get((place.deployment, place.version))
        if signed is None or signed.rollout is None:
            return NO_BAKE_TIME
        can_roll_back = self._rollback_target(place) is not None
        return bake_time.bake_criteria(signed, can_roll_back=can_roll_back)

    def allowed_old_replicas(self, places: AssignedReplicas) -> tuple[ReplicaPlace, ...]:
        """Return the old blue-green replicas that still meet their signed placement rules."""
        return tuple(filter(self._is_allowed, old_blue_green_replicas(places, self.bake.state)))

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
            workload = limits.workload_of_replica(place, signed) if signed else None
            if signed is None or workload is None or signed.version != place.version:
                continue
            if blue_green.keeps_old_replica(signed, workload):
                previous = current[slot].version if slot in current else 0
                green = self._green_revision(place, previous, signed.fallback)
                blues[slot] = blue_green.choose_blue_replica(green, blue)
        return blues

    def _green_revision(self, place: ReplicaPlace, previous: int, fallback: int) -> GreenRevision:
        back = fallback if self._is_allowed(replace(place, version=fallback)) else 0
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

    def _rollback_target(self, place: ReplicaPlace) -> ReplicaPlace | None:
        """Return the replica at the revision to roll back to, or None if there is none."""
        signed = self.limits.revisions.get((place.deployment, place.version))
        if signed is None or not signed.fallback:
            return None
        for version in self._candidates(place, signed.fallback):
            is_good = not self.bake.has_failed(place.slot, version)
            back = replace(place, version=version)
            if 0 < version < place.version and is_good and self._is_allowed(back):
                return back
        return None

    def _candidates(self, place: ReplicaPlace, fallback: int) -> Iterator[int]:
        """Yield the revisions to try rolling back to, in order of preference.

        They are the old side of a blue-green rollout, the deployment's signed rollback target, and
        the replica's previous revision. The last is used if the signed target is missing or has
        failed here too.
        """
        state = self.bake.state
        yield from (each.version for each in old_blue_green_replicas({place.slot: place}, state))
        yield fallback
        yield state.before.get(place.slot, 0)

    def _is_allowed(self, place: ReplicaPlace) -> bool:
        """Return whether a replica's revision is stored and lets it run on this device."""
        return limits.check_placement_rules(place, self.limits) is None
