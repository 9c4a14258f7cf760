"""Device failures and the failovers that followed, reconstructed from events.

All durations count from the failed device's last heartbeat, by the clock of the device
that took over. Only reported steps are included.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct, field

from edge.api.hub import Event

FAILURE_DEDUPLICATION_WINDOW = 60.0
"""Reports that a device is dead count as one failure if they come within this many seconds."""
FAILOVER_ATTRIBUTION_WINDOW = 600.0
"""A failover is attributed to a device failure if it happens within this many seconds."""


class ReplicaFailover(Struct, kw_only=True):
    """A replica that failed over from a dead device to another device at the same site."""

    slot: str
    node: str
    term: int = 0
    taken_after: float = 0.0
    served_after: float = 0.0
    """Seconds from the device failure until the replica served again; 0.0 if it is still down."""


class DeviceFailure(Struct, kw_only=True):
    """A device that its neighbours declared dead, and where its replicas moved."""

    peer: str
    site: str
    at: float
    """When the failed device was last seen, by the hub's clock."""
    dead_after: float
    reason: str
    reported_by: set[str] = field(default_factory=set)
    """The neighbouring devices that declared this device dead."""
    moves: dict[str, ReplicaFailover] = field(default_factory=dict)
    """Replica ID → that replica's failover to another device."""
    back_at: float = 0.0
    """When a neighbouring device could reach the failed device again; 0.0 if none has."""

    @property
    def downtime(self) -> float:
        """Return the longest downtime of the failed device's replicas; 0.0 if none failed over."""
        return max((each.served_after for each in self.moves.values()), default=0.0)


def find_failures(events: Iterable[Event]) -> Sequence[DeviceFailure]:
    """Return the device failures in these events, newest first."""
    newest: dict[str, DeviceFailure] = {}
    failures: list[DeviceFailure] = []
    for event in events:
        failure = newest.get(event.peer)
        at = event.happened_at or event.at
        if event.kind == "dead" and event.peer:
            if failure is None or failure.back_at or at - failure.at > FAILURE_DEDUPLICATION_WINDOW:
                failure = newest[event.peer] = DeviceFailure(
                    peer=event.peer,
                    site=event.site,
                    at=at - event.dead_after,
                    dead_after=event.dead_after,
                    reason=event.text,
                )
                failures.append(failure)
            failure.reported_by.add(event.node)
        elif failure is None:
            continue
        elif event.kind == "alive":
            failure.back_at = failure.back_at or at
        elif event.slot and event.node and at - failure.at <= FAILOVER_ATTRIBUTION_WINDOW:
            _record_move(failure, event)
    return tuple(reversed(failures))


def _record_move(failure: DeviceFailure, event: Event) -> None:
    """Record a replica's failover under a device failure, replacing any earlier attempt."""
    if event.kind in {"takeover", "served"}:
        failure.moves[event.slot] = ReplicaFailover(
            slot=event.slot,
            node=event.node,
            term=event.term,
            taken_after=event.taken_after,
            served_after=event.served_after,
        )
