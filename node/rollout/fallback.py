"""Automatic rollback: chooses the revision to run when one fails on this device.

Only signed revisions qualify: the deployment's rollback target, the revision that ran
before, or the old (blue) side of a blue-green rollout.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct, structs

from edge.documents import Control
from edge.model import ReplicaPlace
from node.rollout import blue_green, limits, trial
from node.rollout.blue_green import Elder, Newcomer
from node.rollout.limits import Law, Places
from node.rollout.trial import NO_TERMS, Book, Terms, Trials


def beside(places: Places, book: Book) -> tuple[ReplicaPlace, ...]:
    """Return the slots that have an old (blue) replica, with its revision."""
    blues = book.elders
    return tuple(
        structs.replace(each, version=blues[slot].version)
        for slot, each in places.items()
        if slot in blues and blues[slot].version
        if blues[slot].beside == each.version
    )


def kept(places: Places, book: Book) -> tuple[ReplicaPlace, ...]:
    """Return the slots with their previous revision and with their blue revision."""
    previous = (
        structs.replace(each, version=book.before[slot])
        for slot, each in places.items()
        if slot in book.before
    )
    return (*previous, *beside(places, book))


def going_back(
    places: Places, current: Places, trials: Trials
) -> dict[str, ReplicaPlace]:
    """Return ``current`` with only those changes that leave a failed revision."""
    return {
        slot: places[slot]
        if slot in places and trials.is_bad(slot, place.version)
        else place
        for slot, place in current.items()
    }


def is_promoted(controls: Mapping[str, Control], name: str, version: int) -> bool:
    """Return whether an operator has promoted a revision."""
    control = controls.get(name)
    return (
        control is not None
        and control.target == version
        and control.action == "promote"
    )


class Fallbacks(Struct, frozen=True, kw_only=True):
    """Decides rollbacks and blue replicas from bake time results and documents."""

    trials: Trials
    controls: Mapping[str, Control]
    law: Law

    def settle(self, places: Places, current: Places) -> dict[str, ReplicaPlace]:
        """Return the slots with each failed revision rolled back."""
        result = dict(places)
        for slot, place in places.items():
            if not self.trials.is_bad(slot, place.version):
                continue
            before = current.get(slot)
            if before is not None and before.version < place.version:
                result[slot] = structs.replace(place, version=before.version)
            else:
                result[slot] = self._rollback_target(place) or place
        return result

    def terms(self, place: ReplicaPlace) -> Terms:
        """Return what a revision must do to pass its bake time in a slot."""
        signed = self.law.revisions.get((place.deployment, place.version))
        if signed is None or signed.rollout is None:
            return NO_TERMS
        return trial.terms_of(
            signed, has_way_back=self._rollback_target(place) is not None
        )

    def older(self, places: Places) -> tuple[ReplicaPlace, ...]:
        """Return the slots' blue replicas that are within their signed limits."""
        return tuple(
            each for each in beside(places, self.trials.book) if self._is_allowed(each)
        )

    def elders(self, places: Places, current: Places) -> dict[str, Elder]:
        """Return the blue replica of each slot that is in a blue-green rollout."""
        blues: dict[str, Elder] = {}
        for slot, place in places.items():
            blue = self.trials.book.elders.get(slot)
            if blue is not None and blue.beside == place.version:
                blues[slot] = blue
                continue
            signed = self.law.deployments.get(place.deployment)
            workload = limits.workload_of(place, signed) if signed else None
            if signed is None or workload is None or signed.version != place.version:
                continue
            if blue_green.has_elders(signed, workload):
                previous = current[slot].version if slot in current else 0
                green = self._green_revision(place, previous, signed.fallback)
                blues[slot] = blue_green.beside(green, blue)
        return blues

    def _green_revision(
        self, place: ReplicaPlace, previous: int, fallback: int
    ) -> Newcomer:
        signed_back = structs.replace(place, version=fallback)
        back = fallback if self._is_allowed(signed_back) else 0
        name = place.deployment
        return Newcomer(
            version=place.version,
            held=previous,
            back=back,
            is_promoted=is_promoted(self.controls, name, place.version),
            # Only the newest promotion is known. But a revision's rollback target is
            # the one that was serving when it was signed.
            was_promoted=back == previous or is_promoted(self.controls, name, previous),
        )

    def _rollback_target(self, place: ReplicaPlace) -> ReplicaPlace | None:
        """Return the slot with the revision to roll back to, or None."""
        signed = self.law.revisions.get((place.deployment, place.version))
        if signed is None or not signed.fallback:
            return None
        for version in self._candidates(place, signed.fallback):
            is_good = not self.trials.is_bad(place.slot, version)
            back = structs.replace(place, version=version)
            if 0 < version < place.version and is_good and self._is_allowed(back):
                return back
        return None

    def _candidates(self, place: ReplicaPlace, fallback: int) -> Iterator[int]:
        """Yield the blue revision, the signed rollback target and the previous one.

        The last is used if the signed target is missing or has failed here too.
        """
        book = self.trials.book
        yield from (each.version for each in beside({place.slot: place}, book))
        yield fallback
        yield book.before.get(place.slot, 0)

    def _is_allowed(self, place: ReplicaPlace) -> bool:
        """Return whether the revision's document is stored and allows this slot."""
        return limits.beyond(place, self.law) is None
