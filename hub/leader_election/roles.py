"""Derives each hub's role (leader, follower or hung) from its database session.

Every hub queries the database each second. A hung hub keeps its connection, because its
kernel still answers, so another hub has to terminate it. That hub measures how long it
has seen no change on its own clock; clocks are never compared.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from edge.api.hub import HubRow
from hub.store.records import HubDatabaseSession
from hub.store.state import LEADER_SINCE_META_KEY, LEADER_TERM_META_KEY

HUNG_LEADER_TIMEOUT = 10.0
"""Seconds without a heartbeat; longer than a commit on a busy disk."""
MAX_SECONDS_BETWEEN_POLLS = 3.0
"""Seconds. After a longer gap between polls, the database itself may have stalled."""


def find_leader(hubs: Sequence[HubDatabaseSession]) -> HubDatabaseSession | None:
    """Return the hub that holds the leader lock, if any."""
    return next((each for each in hubs if each.has_lock), None)


class LeaderWatchdog(Struct):
    """Lets a follower hub detect that the leader hangs; ``now`` is a monotonic time."""

    _leader: HubDatabaseSession | None = None
    _since: float = 0.0
    _polled_at: float = 0.0

    def is_hung(self, leader: HubDatabaseSession | None, now: float) -> bool:
        """Record a poll; return whether the leader's session must be terminated."""
        if leader != self._leader or now - self._polled_at > MAX_SECONDS_BETWEEN_POLLS:
            self._leader, self._since = leader, now
        self._polled_at = now
        return bool(leader and leader.last_seen) and now - self._since >= HUNG_LEADER_TIMEOUT


def hub_status_rows(
    hubs: Sequence[HubDatabaseSession], meta: Mapping[str, str]
) -> tuple[HubRow, ...]:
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


def _row(hub: HubDatabaseSession, meta: Mapping[str, str], now: float) -> HubRow:
    if now - hub.last_seen >= HUNG_LEADER_TIMEOUT:
        return HubRow(address=hub.address, role="silent", since=hub.last_seen)
    if not hub.has_lock:
        return HubRow(address=hub.address, role="follower", since=hub.since)
    since, term = (
        float(meta.get(LEADER_SINCE_META_KEY, hub.since)),
        int(meta.get(LEADER_TERM_META_KEY, 1)),
    )
    return HubRow(address=hub.address, role="leader", since=since, term=term)
