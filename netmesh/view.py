"""Immutable snapshots of the site mesh, for the failover logic.

Times are in seconds of CLOCK_BOOTTIME, which never jumps and includes sleep. `NEVER` is
the time of something that has not happened yet.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Literal

from msgspec import Struct, field

PeerState = Literal["unknown", "alive", "suspect", "dead", "leaving"]
"""``unknown`` means in the roster, but not seen since this device started."""
PeerRouteKind = Literal["direct", "peer", "broker", ""]
"""How a peer was last reached; "" if it never was."""
Address = tuple[str, int]
NEVER_TIMESTAMP = float("-inf")


class SiteMemberEntry(Struct, frozen=True, kw_only=True):
    """One member of a site: its id, name, keys and last known addresses."""

    device: str
    name: str
    mesh: str
    """X25519 public key that datagrams are encrypted with, base64url."""
    sign: str
    """Ed25519 public key that its gossip is signed with, base64url."""
    addresses: tuple[Address, ...] = ()
    """Addresses to try first; only hints."""


class SiteMemberList(Struct, frozen=True, kw_only=True):
    """The members of a site, including this device, by device id."""

    site: str = ""
    members: Mapping[str, SiteMemberEntry] = field(default_factory=lambda: MappingProxyType({}))


class Peer(Struct, frozen=True, kw_only=True):
    """One other member as this device sees it."""

    device: str
    name: str
    state: PeerState = "unknown"
    since: float = NEVER_TIMESTAMP
    """When the state began."""
    heard_at: float = NEVER_TIMESTAMP
    """When its newest datagram arrived, on any path."""
    answered_at: float = NEVER_TIMESTAMP
    """When it last replied to a probe, which proves two-way contact."""
    lost_at: float = NEVER_TIMESTAMP
    """When two-way contact was last missing for longer than a pause explains."""
    path: PeerRouteKind = ""
    address: Address | None = None
    has_hub: bool = False
    """Whether it reports that it is connected to the hub."""
    reason: str = ""
    """A short message on why it is in that state."""
    round_trip: float = 0.0
    """The smoothed round-trip time in seconds; 0.0 before the first reply."""
    heartbeat: bytes = b""
    """Its newest signed heartbeat, to be forwarded to the hub; b"" for none."""


class MeshView(Struct, frozen=True, kw_only=True):
    """A snapshot of the site's membership; ``peers`` are all devices except this one."""

    at: float
    peers: Mapping[str, Peer] = field(default_factory=lambda: MappingProxyType({}))
    gossip: Mapping[str, Mapping[str, bytes]] = field(default_factory=lambda: MappingProxyType({}))
    """Device id → key → body: each peer's newest signed gossip entries."""

    @property
    def reachable_count(self) -> int:
        """Return how many peers are alive or only suspect."""
        return sum(each.state in {"alive", "suspect"} for each in self.peers.values())
