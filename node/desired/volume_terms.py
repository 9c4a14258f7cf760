"""Tracks in which terms this device has used each volume.

A replica's term rises with each new owner, so terms order the volumes of different devices without
a clock. `edge.placement.left_behind` uses them to recognise a temporary duplicate's volume.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.model import VolumeStatus
from edge.names import Counter


class VolumeTerms(Struct, frozen=True, kw_only=True):
    """The terms of the replica that last used a volume on this device."""

    slot: str
    created: Counter
    since: Counter
    latest: Counter
    is_assigned: bool = True


History = dict[str, VolumeTerms]


def update_history(
    history: History,
    before: Collection[VolumeStatus] | None,
    volumes: Collection[VolumeStatus],
    terms: Mapping[str, int],
) -> History:
    """Return the history of ``volumes``, given the term of each replica on this device.

    ``before`` is the previous list of volumes, or None if it is lost.
    """
    existing = {_key(each) for each in (volumes if before is None else before)}
    updated = {}
    for volume in volumes:
        key = _key(volume)
        known = history.get(key) if key in existing else None
        term = terms.get(volume.slot)
        if known is not None and known.slot == volume.slot:
            updated[key] = _advance(known, term)
        elif term is not None:  # also after a rename, as the new replica counts its own terms
            created = 0 if key in existing else term
            updated[key] = VolumeTerms(slot=volume.slot, created=created, since=term, latest=term)
    return updated


def with_terms(volume: VolumeStatus, history: History) -> VolumeStatus:
    """Return a volume's status with its terms, if they are known."""
    known = history.get(_key(volume))
    return replace(volume, created_term=known.created, since_term=known.since) if known else volume


def _advance(known: VolumeTerms, term: int | None) -> VolumeTerms:
    if term is None:
        return replace(known, is_assigned=False)
    has_stayed = known.is_assigned or term == known.latest  # a stop and a start keep the term
    return replace(known, since=known.since if has_stayed else term, latest=term, is_assigned=True)


def _key(volume: VolumeStatus) -> str:
    return f"{volume.deployment}/{volume.volume}"
