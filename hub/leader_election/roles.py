"""Derives each hub's role (leader, follower or hung) from its database session.

Every hub queries the database each second. A hung hub keeps its connection, because its
kernel still answers, so another hub has to terminate it. That hub measures how long it
has seen no change on its own clock; clocks are never compared.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from edge.api.hub import HubRow
from hub.store.records import HubDbSession
from hub.store.state import LEADER_SINCE_META_KEY, LEADER_TERM_META_KEY

HUNG_LEADER_TIMEOUT = 10.0
"""Seconds without a heartbeat until the leader counts as hung; longer than a slow commit."""
MAX_SECONDS_BETWEEN_POLLS = 3.0
"""A longer gap between polls restarts the hung-leader timer, as the database may have stalled."""


def find_leader(hubs: Sequence[HubDbSession]) -> HubDbSession | None:
    """Return the hub that holds the leader lock, if any."""
    return next((each for each in hubs if each.has_lock), None)


class LeaderWatchdog(Struct):
    """Lets a follower hub detect that the leader hangs; ``now`` is a monotonic time."""

    _leader: HubDbSession | None = None
    _since: float = 0.0
    _polled_at: float = 0.0

    def is_hung(self, leader: HubDbSession | None, now: float) -> bool:
        """Record the leader's latest heartbeat; return whether the leader counts as hung."""
        if leader != self._leader or now - self._polled_at > MAX_SECONDS_BETWEEN_POLLS:
            self._leader = leader
            self._since = now
        self._polled_at = now
        return bool(leader and leader.last_seen) and now - self._since >= HUNG_LEADER_TIMEOUT


def hub_rows(hubs: Sequence[HubDbSession], meta: Mapping[str, str]) -> tuple[HubRow, ...]:
    """Return the hubs as API rows, with the leader first."""
    now = max((each.last_seen for each in hubs), default=0.0)
    ordered = sorted(hubs, key=lambda each: not each.has_lock)
    return tuple(_row(each, meta, now) for each in ordered)


def role_changes(before: Sequence[HubRow], after: Sequence[HubRow]) -> list[tuple[str, str]]:
    """Return (address, event text) for each hub that joined, left or changed role."""
    gone = {each.address for each in before} - {each.address for each in after}
    return [
        *((each.address, each.summary) for each in after if each not in before),
        *((each, f"{each} disconnected") for each in sorted(gone)),
    ]


def _row(hub: HubDbSession, meta: Mapping[str, str], now: float) -> HubRow:
    if now - hub.last_seen >= HUNG_LEADER_TIMEOUT:
        return HubRow(address=hub.address, role="silent", since=hub.last_seen)
    if not hub.has_lock:
        return HubRow(address=hub.address, role="follower", since=hub.since)
    since = float(meta.get(LEADER_SINCE_META_KEY, hub.since))
    term = int(meta.get(LEADER_TERM_META_KEY, 1))
    return HubRow(address=hub.address, role="leader", since=since, term=term)
