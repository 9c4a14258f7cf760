"""Who leads, who follows and who hangs, from the connections to a shared database.

Every hub asks the database something each second. One that stops asking keeps its
connection, because its kernel answers on: so others have to end it. They go by how
long they themselves saw nothing new, and compare no two clocks.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from edge.api.hub import HubRow
from hub.store.records import Seat
from hub.store.state import LEADS_SINCE, TERM

FROZEN_AFTER = 10.0
"""Seconds; longer than a commit on a busy disk."""
BLIND_AFTER = 3.0
"""Seconds between two looks after which it may be the database that stood still."""


def leader(seats: Sequence[Seat]) -> Seat | None:
    """Return who has the lock."""
    return next((each for each in seats if each.has_lock), None)


class Vigil(Struct):
    """A follower's eye on the leader; ``now`` is by a clock that nobody sets."""

    _seen: Seat | None = None
    _since: float = 0.0
    _looked_at: float = 0.0

    def is_frozen(self, found: Seat | None, now: float) -> bool:
        """Take a look; return whether the leader's connection has to be ended."""
        if found != self._seen or now - self._looked_at > BLIND_AFTER:
            self._seen, self._since = found, now
        self._looked_at = now
        return bool(found and found.heard_at) and now - self._since >= FROZEN_AFTER


def rows(seats: Sequence[Seat], meta: Mapping[str, str]) -> tuple[HubRow, ...]:
    """Return the hubs as people are told of them, the leader first."""
    now = max((each.heard_at for each in seats), default=0.0)
    ordered = sorted(seats, key=lambda each: not each.has_lock)
    return tuple(_row(each, meta, now) for each in ordered)


def news(before: Sequence[HubRow], after: Sequence[HubRow]) -> list[tuple[str, str]]:
    """Return each hub that came, went or has another role, with a sentence."""
    gone = {each.address for each in before} - {each.address for each in after}
    return [
        *((each.address, each.told) for each in after if each not in before),
        *((each, f"{each} is gone") for each in sorted(gone)),
    ]


def _row(seat: Seat, meta: Mapping[str, str], now: float) -> HubRow:
    if now - seat.heard_at >= FROZEN_AFTER:
        return HubRow(address=seat.address, role="silent", since=seat.heard_at)
    if not seat.has_lock:
        return HubRow(address=seat.address, role="follower", since=seat.since)
    since, term = float(meta.get(LEADS_SINCE, seat.since)), int(meta.get(TERM, 1))
    return HubRow(address=seat.address, role="leader", since=since, term=term)
