"""The state that `netmesh.membership` keeps for each other device of the site.

Datagrams are numbered within a session, whose id is 8 random bytes chosen at each
start. A datagram is accepted only if it is addressed to the receiver's session, belongs
to the sender's newest one, and is not a duplicate. This prevents replay attacks.
"""

import math

import msgspec
from msgspec import Struct, field

from edge.util.rate_limit import RateLimit, TokenBucket
from netmesh import wire
from netmesh.failure_detector import LinkQualityEstimate, NetworkPathKind, PeerFailureCheck
from netmesh.stalls import STALL_TIMEOUT, StallHistory
from netmesh.view import NEVER_TIMESTAMP, Address, Peer, PeerRouteKind, PeerState, SiteMemberEntry

REPLAY_WINDOW = 64  # datagrams that may arrive out of order (RFC 6479)
PAST_SESSIONS_MAX = 256  # ended sessions remembered per device, to reject them
DATAGRAM_RATE_LIMIT = RateLimit(burst=300.0, per_second=150.0)
"""The rate limit for datagrams accepted from each peer."""


class PeerSession(Struct):
    """A peer's current session and its replay protection state."""

    id: bytes = b""
    """The peer's session id; b"" before the first contact."""
    highest: int = -1
    seen: int = 0
    """A bitmap of the recently received datagram counters; bit 0 stands for the highest."""
    past: list[bytes] = field(default_factory=list)
    bucket: TokenBucket = field(default_factory=lambda: TokenBucket(DATAGRAM_RATE_LIMIT))
    """Limits the rate of the peer's datagrams."""

    def accept_unless_replayed(self, session: bytes, count: int) -> bool:
        """Record a datagram's counter; return False if it is a replay."""
        if session != self.id:
            if session in self.past:
                return False
            if self.id:
                self.past = [*self.past, self.id][-PAST_SESSIONS_MAX:]
            self.id = session
            self.highest = -1
            self.seen = 0
        if count > self.highest:
            shift = min(count - self.highest, REPLAY_WINDOW)
            self.seen = ((self.seen << shift) | 1) & (2**REPLAY_WINDOW - 1)
            self.highest = count
            return True
        age = self.highest - count
        if age >= REPLAY_WINDOW or self.seen >> age & 1:
            return False
        self.seen |= 1 << age
        return True


KNOWN_ADDRESSES_MAX = 6  # from the device itself or from the hub
UNVERIFIED_ADDRESSES_MAX = 4  # unverified; they never displace known ones
DIRECT_ROUTE_STALE_AFTER = 3.0  # seconds without a direct reply until another path is preferred
FIRST_HANDSHAKE_INTERVAL = 0.2  # seconds; doubled after each attempt
REACHABLE_STATES = frozenset({"alive", "suspect"})


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """A path to a device: direct, through a neighbour, or through the broker."""

    via: NetworkPathKind
    address: Address | None = None
    device: str = ""


BROKER_ROUTE = Route(via="broker")


class Neighbour(Struct, kw_only=True):
    """The state, addresses and probe statistics of one other device."""

    entry: SiteMemberEntry
    session: PeerSession = field(default_factory=PeerSession)
    estimate: LinkQualityEstimate = field(default_factory=LinkQualityEstimate)
    failure_check: PeerFailureCheck | None = None
    stalls: StallHistory = field(default_factory=StallHistory)
    state: PeerState = "unknown"
    since: float = NEVER_TIMESTAMP
    reason: str = "not seen since startup"
    heard_at: float = NEVER_TIMESTAMP
    answered_at: float = NEVER_TIMESTAMP
    """When the neighbour last replied to a probe, which proves two-way contact."""
    answered_directly_at: float = NEVER_TIMESTAMP
    probed_directly_at: float = NEVER_TIMESTAMP
    lost_at: float = NEVER_TIMESTAMP
    confirmed_at: float = NEVER_TIMESTAMP
    path: PeerRouteKind = ""
    address: Address | None = None
    known_addresses: list[Address] = field(default_factory=list)
    suggested_addresses: list[Address] = field(default_factory=list)
    indirect_route: Route | None = None
    """The route (via a peer or the broker) of the neighbour's last reply, unless it was direct."""
    is_indirect: bool = False
    """Whether the direct route was stale at the last reply."""
    flags: int = 0
    incarnation: int = 0
    handshake_at: float = 0.0
    handshake_interval: float = FIRST_HANDSHAKE_INTERVAL
    broker_handshake_at: float = 0.0
    hello_replied_at: float = NEVER_TIMESTAMP
    suspicion_checked_at: float = NEVER_TIMESTAMP
    differs_since: float = math.inf
    sync_at: float = NEVER_TIMESTAMP
    _direct: Route | None = None
    """The cached direct route."""

    @property
    def device(self) -> str:
        """Return the neighbour's device id."""
        return self.entry.device

    @property
    def id_hash(self) -> bytes:
        """Return the hash of the neighbour's device id, which identifies it in datagrams."""
        return wire.hash_device_id(self.entry.device)

    @property
    def has_session(self) -> bool:
        return bool(self.session.id)

    @property
    def is_reachable(self) -> bool:
        """Return whether the neighbour's state is alive or suspect, rather than dead."""
        return self.state in REACHABLE_STATES

    @property
    def is_unsteady(self) -> bool:
        """Return whether either end has seen the link stall recently."""
        is_flagged = self.is_reachable and bool(self.flags & wire.FLAG_LINK_STALLED)
        return is_flagged or self.stalls.stalled_at is not None

    @property
    def failure_timeout(self) -> float:
        """Return the least seconds of unanswered probing before the neighbour is declared dead."""
        return self.stalls.site_timeout or (STALL_TIMEOUT if self.is_unsteady else 0.0)

    def is_alive_at_address(self, address: Address) -> bool:
        """Return whether the neighbour is alive and sends directly from this address."""
        is_direct = self.path == "direct" and self.address == address
        return is_direct and self.state == "alive"

    @property
    def is_connected_to_hub(self) -> bool:
        """Return whether the neighbour reports that it is connected to the hub."""
        return bool(self.flags & wire.FLAG_HUB_CONNECTED)

    @property
    def direct_route(self) -> Route | None:
        """Return the direct route, or None if no address is known."""
        address = self.address or next(iter(self.known_addresses or self.suggested_addresses), None)
        if address is None:
            return None
        if self._direct is None or self._direct.address != address:
            self._direct = Route(via="direct", address=address)
        return self._direct

    @property
    def candidate_addresses(self) -> tuple[Address, ...]:
        """Return all addresses to try for a handshake, the likeliest first."""
        current = [self.address] if self.address else []
        return tuple(dict.fromkeys([*current, *self.known_addresses, *self.suggested_addresses]))

    def route(self, now: float) -> Route | None:
        """Return the route that is most likely to work."""
        is_stale = now - self.answered_directly_at > DIRECT_ROUTE_STALE_AFTER
        if self.indirect_route is not None and is_stale:
            return self.indirect_route
        return self.direct_route or self.indirect_route

    def add_known_address(self, address: Address) -> None:
        """Remember an address from a trusted source, the newest first."""
        if address in self.known_addresses:
            self.known_addresses.remove(address)
        self.known_addresses.insert(0, address)
        del self.known_addresses[KNOWN_ADDRESSES_MAX:]

    def add_unverified_address(self, address: Address) -> bool:
        """Remember an unverified address; return whether it is new."""
        if address in self.candidate_addresses:
            return False
        self.suggested_addresses.insert(0, address)
        del self.suggested_addresses[UNVERIFIED_ADDRESSES_MAX:]
        return True

    def set_address(self, address: Address) -> None:
        """Set the neighbour's current address, and keep the earlier ones as candidates."""
        if address != self.address:
            self.address = address
            self.add_known_address(address)

    def retry_handshake(self, now: float) -> None:
        """Make the next handshake with an unreachable neighbour due now, without back-off."""
        if not self.is_reachable:
            self.handshake_at = now
            self.handshake_interval = FIRST_HANDSHAKE_INTERVAL

    def set_state(self, state: PeerState, reason: str, now: float) -> None:
        """Set the neighbour's state; an unchanged state keeps its start time and reason."""
        if self.state != state:
            self.state = state
            self.since = now
            self.reason = reason

    def mark_dead(self, reason: str, now: float) -> None:
        """Stop probing the neighbour, and send it handshakes instead."""
        self.set_state("dead", reason, now)
        self.lost_at = self.handshake_at = now
        self.failure_check = None
        if self.indirect_route == BROKER_ROUTE:
            self.indirect_route = None  # or lease requests would keep using the uplink

    def mark_leaving(self, now: float) -> None:
        """Record that the neighbour has announced its departure, and stop probing it."""
        self.set_state("leaving", "it is leaving", now)
        self.failure_check = None

    def record_reply(self, route: Route, now: float) -> None:
        """Record a reply to a probe, and the route that it took."""
        self.answered_at = now
        if route.via == "direct":
            self.answered_directly_at = now
            self.indirect_route = None
        else:
            self.indirect_route = route
        self.is_indirect = now - self.answered_directly_at > DIRECT_ROUTE_STALE_AFTER

    def snapshot(self, heartbeat: bytes, restart_grace: int) -> Peer:
        """Return an immutable snapshot for the mesh view."""
        silence = self.stalls.silence if self.state == "dead" else None
        return Peer(
            device=self.device,
            name=self.entry.name,
            state=self.state,
            since=self.since,
            heard_at=self.heard_at,
            lost_at=self.lost_at,
            confirmed_at=self.confirmed_at,
            path=self.path,
            address=self.address,
            is_indirect=self.is_indirect and self.is_reachable,
            has_hub=self.is_connected_to_hub,
            reason=self.reason,
            heartbeat=heartbeat,
            restart_grace=restart_grace,
            is_unsteady=self.is_unsteady or self.stalls.is_flapping,
            failure_timeout=self.failure_timeout,
            tolerated_for=self.since - silence.detected_at if silence else 0.0,
        )
