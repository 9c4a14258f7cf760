"""The state that `netmesh.membership` keeps for each other device of the site.

Datagrams are numbered within a session, whose id is 8 random bytes chosen at each
start. A datagram is accepted only if it is addressed to the receiver's session, belongs
to the sender's newest one, and is not a duplicate. This prevents replay attacks.
"""

import math

import msgspec
from msgspec import Struct, field

from edge.rates import Bucket, Rate
from netmesh import wire
from netmesh.evidence import Estimate, Trial, Via
from netmesh.view import NEVER, Address, Path, Peer, RosterEntry, State

WINDOW = 64  # datagrams that may arrive out of order (RFC 6479)
PAST_MAX = 256  # ended sessions remembered per device, to reject them
RATE = Rate(burst=300.0, per_second=150.0)
"""Datagrams accepted per device."""


class Session(Struct):
    """A peer's current session and its replay protection state."""

    theirs: bytes = b""
    """The peer's session id; b"" before the first contact."""
    highest: int = -1
    seen: int = 0
    """One bit for each of the last `REPLAY_WINDOW` counters, the highest in bit 0."""
    past: list[bytes] = field(default_factory=list)
    bucket: Bucket = field(default_factory=lambda: Bucket(RATE))
    """Limits the rate of the peer's datagrams."""

    def is_fresh(self, session: bytes, count: int) -> bool:
        """Record a datagram's counter; return False if it is a replay."""
        if session != self.theirs:
            if session in self.past:
                return False
            self._begin(session)
        return self._note(count)

    def _begin(self, session: bytes) -> None:
        if self.theirs:
            self.past = [*self.past, self.theirs][-PAST_MAX:]
        self.theirs, self.highest, self.seen = session, -1, 0

    def _note(self, count: int) -> bool:
        if count > self.highest:
            shift = min(count - self.highest, WINDOW)
            self.seen = ((self.seen << shift) | 1) & (2**WINDOW - 1)
            self.highest = count
            return True
        age = self.highest - count
        if age >= WINDOW or self.seen >> age & 1:
            return False
        self.seen |= 1 << age
        return True


PLACES_MAX = 6  # from the device itself or from the hub
HINTS_MAX = 4  # unverified; they never displace known ones
STALE_AFTER = 3.0  # seconds without a direct reply until another path is preferred
FIRST_PAUSE = 0.2  # seconds; doubled after each attempt
REACHED = frozenset({"alive", "suspect"})


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """A path to a device: direct, through a neighbour, or through the broker."""

    via: Via
    address: Address | None = None
    device: str = ""


BROKER = Route(via="broker")


class Neighbour(Struct, kw_only=True):
    """The state, addresses and probe statistics of one other device."""

    entry: RosterEntry
    session: Session = field(default_factory=Session)
    estimate: Estimate = field(default_factory=Estimate)
    trial: Trial | None = None
    state: State = "unknown"
    since: float = NEVER
    reason: str = "not seen since startup"
    heard_at: float = NEVER
    answered_at: float = NEVER
    answered_directly_at: float = NEVER
    asked_directly_at: float = NEVER
    lost_at: float = NEVER
    path: Path = ""
    address: Address | None = None
    places: list[Address] = field(default_factory=list)
    hints: list[Address] = field(default_factory=list)
    other: Route | None = None
    """The route of the last reply that did not come directly."""
    flags: int = 0
    incarnation: int = 0
    greet_at: float = 0.0
    pause: float = FIRST_PAUSE
    greeted_back_at: float = NEVER
    accused_at: float = NEVER
    differs_since: float = math.inf
    compare_at: float = NEVER
    _direct: Route | None = None
    """The cached direct route."""

    @property
    def device(self) -> str:
        """Return its device id."""
        return self.entry.device

    @property
    def hint(self) -> bytes:
        """Return the hash of its device id that identifies it in datagrams."""
        return wire.hint(self.entry.device)

    @property
    def is_met(self) -> bool:
        return bool(self.session.theirs)

    @property
    def is_reached(self) -> bool:
        """Return whether it is alive or only suspect."""
        return self.state in REACHED

    def is_heard_at(self, address: Address) -> bool:
        """Return whether it is alive and sends directly from this address."""
        is_direct = self.path == "direct" and self.address == address
        return is_direct and self.state == "alive"

    @property
    def has_hub(self) -> bool:
        """Return whether it reports that it is connected to the hub."""
        return bool(self.flags & wire.HAS_HUB)

    @property
    def direct(self) -> Route | None:
        """Return the direct route, or None if no address is known."""
        address = self.address or next(iter(self.places or self.hints), None)
        if address is None:
            return None
        if self._direct is None or self._direct.address != address:
            self._direct = Route(via="direct", address=address)
        return self._direct

    @property
    def tries(self) -> tuple[Address, ...]:
        """Return all addresses to try for a handshake, the likeliest first."""
        current = [self.address] if self.address else []
        return tuple(dict.fromkeys([*current, *self.places, *self.hints]))

    def route(self, now: float) -> Route | None:
        """Return the route that is most likely to work."""
        is_stale = now - self.answered_directly_at > STALE_AFTER
        if self.other is not None and is_stale:
            return self.other
        return self.direct or self.other

    def add_place(self, address: Address) -> None:
        """Remember an address from a trusted source, the newest first."""
        if address in self.places:
            self.places.remove(address)
        self.places.insert(0, address)
        del self.places[PLACES_MAX:]

    def add_hint(self, address: Address) -> bool:
        """Remember an unverified address; return whether it is new."""
        if address in self.tries:
            return False
        self.hints.insert(0, address)
        del self.hints[HINTS_MAX:]
        return True

    def move(self, address: Address) -> None:
        """Set the address it sends from; earlier ones remain known addresses."""
        if address != self.address:
            self.address = address
            self.add_place(address)

    def become(self, state: State, reason: str, now: float) -> bool:
        """Set the state; return whether it changed."""
        if self.state == state:
            return False
        self.state, self.since, self.reason = state, now, reason
        return True

    def answer(self, route: Route, now: float) -> None:
        """Record a reply to a probe, and the route that it took."""
        self.answered_at = now
        if route.via == "direct":
            self.answered_directly_at = now
            self.other = None
        else:
            self.other = route

    def shown(self, beat: bytes) -> Peer:
        """Return an immutable snapshot for the mesh view."""
        return Peer(
            device=self.device,
            name=self.entry.name,
            state=self.state,
            since=self.since,
            heard_at=self.heard_at,
            answered_at=self.answered_at,
            lost_at=self.lost_at,
            path=self.path,
            address=self.address,
            has_hub=self.has_hub,
            reason=self.reason,
            round_trip=self.estimate.trip,
            beat=beat,
        )
