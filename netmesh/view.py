"""Immutable snapshots of the site mesh, for the failover logic.

Times are in seconds of CLOCK_BOOTTIME, which never jumps and includes sleep. Something that has not
happened yet has the time `NEVER_TIMESTAMP`.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from msgspec import Struct

PeerState = Literal["unknown", "alive", "suspect", "dead", "leaving"]
"""A peer's liveness; ``unknown`` means that it has not been seen since this device started."""
PeerRouteKind = Literal["direct", "peer", "broker", ""]
"""How a peer was last reached; "" if it never was."""
Address = tuple[str, int]
NEVER_TIMESTAMP = float("-inf")


class SiteMemberEntry(Struct, frozen=True, kw_only=True):
    """One member of a site: its id, name, keys and last known addresses."""

    device: str
    name: str
    mesh: str
    """The member's X25519 public key for encrypting datagrams, in base64url."""
    sign: str
    """The member's Ed25519 public key for verifying its gossip, in base64url."""
    addresses: tuple[Address, ...] = ()
    """The addresses at which to try the member first; they may be outdated."""


class SiteMemberList(Struct, frozen=True, kw_only=True):
    """The members of a site, including this device, by device id."""

    site: str = ""
    members: Mapping[str, SiteMemberEntry] = frozendict()
    failure_timeout: float = 0.0
    """The operator's seconds of silence before a member is declared dead; 0 for automatic."""
    is_relaxed: bool = False
    """Whether nothing at the site waits for a failure to be detected, so probes may be rare."""


class Peer(Struct, frozen=True, kw_only=True):
    """Another device of the site, with its liveness and route as seen from this device."""

    device: str
    name: str
    state: PeerState = "unknown"
    since: float = NEVER_TIMESTAMP
    """When the peer entered its current state."""
    heard_at: float = NEVER_TIMESTAMP
    """When the peer's newest datagram arrived, on any path."""
    lost_at: float = NEVER_TIMESTAMP
    """When two-way contact with the peer was last lost for more than a brief pause."""
    confirmed_at: float = NEVER_TIMESTAMP
    """When a neighbour last confirmed that this ``unknown`` peer is alive."""
    path: PeerRouteKind = ""
    address: Address | None = None
    is_indirect: bool = False
    """Whether the peer replies only through a neighbour or the broker, which carry no data."""
    has_hub: bool = False
    """Whether the peer reports that it is connected to the hub."""
    restart_grace: int = 0
    """The seconds that the peer has announced for a restart of its daemon, until it is back."""
    reason: str = ""
    """A short explanation of the peer's current state, for users."""
    heartbeat: bytes = b""
    """The peer's newest signed heartbeat, to be forwarded to the hub; b"" if there is none."""
    is_unsteady: bool = False
    """Whether the link to the peer has recently stalled, or failed repeatedly."""
    failure_timeout: float = 0.0
    """The seconds of silence that are tolerated, set or learned; 0 on a steady link."""
    tolerated_for: float = 0.0
    """The seconds by which that timeout, a slow link or overload delayed declaring it dead."""

    @property
    def is_reachable(self) -> bool:
        """Return whether the peer is alive, or only suspected to be down."""
        return self.state in {"alive", "suspect"}


class MeshView(Struct, frozen=True, kw_only=True):
    """A snapshot of the site's membership; ``peers`` are all devices except this one."""

    at: float
    peers: Mapping[str, Peer] = frozendict()
    gossip: Mapping[str, Mapping[str, bytes]] = frozendict()
    """Device id → key → body: each peer's newest signed gossip entries."""
    is_isolated: bool = False
    """Whether all peers have fallen silent, including those that are still listed as alive."""
    reconnected_at: float = NEVER_TIMESTAMP
    """When this device last regained contact with its site; peers then listed as down may be up."""

    @property
    def reachable_count(self) -> int:
        """Return how many peers are alive and not suspected to be down."""
        return 0 if self.is_isolated else len(self.alive_devices)

    @property
    def alive_devices(self) -> frozenset[str]:
        return frozenset(device for device, peer in self.peers.items() if peer.state == "alive")

    def gossip_body(self, device: str, key: str) -> bytes:
        """Return the body of a peer's gossip entry, or b"" if it has none."""
        return self.gossip.get(device, {}).get(key, b"")


def compare_with_half(states: Iterable[PeerState]) -> int:
    """Return -1, 0 or 1 if a device and its live peers are under, at or over half of the site.

    Suspected peers do not count as live: when a link breaks, they are declared dead one by one.
    """
    staying = [each for each in states if each != "leaving"]
    margin = 2 * (staying.count("alive") + 1) - (len(staying) + 1)
    return (margin > 0) - (margin < 0)
