"""Derives each hub's role (leader, follower or hung) from its database session.

Every hub queries the database each second. A hung hub keeps its connection, because its
kernel still answers, so another hub has to terminate it. That hub measures how long it
has seen no change on its own clock; clocks are never compared.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from edge.api.hub import HubRow
from hub.store.records import Seat
from hub.store.state import LEADS_SINCE, TERM

FROZEN_AFTER = 10.0
"""Seconds without a heartbeat; longer than a commit on a busy disk."""
BLIND_AFTER = 3.0
"""Seconds. After a longer gap between polls, the database itself may have stalled."""


def leader(hubs: Sequence[Seat]) -> Seat | None:
    """Return the hub that holds the leader lock, if any."""
    return next((each for each in hubs if each.has_lock), None)


class Vigil(Struct):
    """Detects a hung leader from a follower; ``now`` is a monotonic time."""

    _leader: Seat | None = None
    _since: float = 0.0
    _polled_at: float = 0.0

    def is_frozen(self, leader: Seat | None, now: float) -> bool:
        """Record a poll; return whether the leader's session must be terminated."""
        if leader != self._leader or now - self._polled_at > BLIND_AFTER:
            self._leader, self._since = leader, now
        self._polled_at = now
        return bool(leader and leader.heard_at) and now - self._since >= FROZEN_AFTER


def rows(hubs: Sequence[Seat], meta: Mapping[str, str]) -> tuple[HubRow, ...]:
    """Return the hubs as API rows, with the leader first."""
    now = max((each.heard_at for each in hubs), default=0.0)
    ordered = sorted(hubs, key=lambda each: not each.has_lock)
    return tuple(_row(each, meta, now) for each in ordered)


def news(before: Sequence[HubRow], after: Sequence[HubRow]) -> list[tuple[str, str]]:
    """Return (address, event text) for each hub that joined, left or changed role."""
    gone = {each.address for each in before} - {each.address for each in after}
    return [
        *((each.address, each.told) for each in after if each not in before),
        *((each, f"{each} disconnected") for each in sorted(gone)),
    ]


def _row(hub: Seat, meta: Mapping[str, str], now: float) -> HubRow:
    if now - hub.heard_at >= FROZEN_AFTER:
        return HubRow(address=hub.address, role="silent", since=hub.heard_at)
    if not hub.has_lock:
        return HubRow(address=hub.address, role="follower", since=hub.since)
    since, term = float(meta.get(LEADS_SINCE, hub.since)), int(meta.get(TERM, 1))
    return HubRow(address=hub.address, role="leader", since=since, term=term)
