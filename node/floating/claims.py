"""What the candidates for a floating address gossip, and how they are ranked."""

from enum import IntEnum

from msgspec import Struct

from edge.placement.takeover_order import rendezvous_hash
from edge.util import decoding
from netmesh.view import MeshView

GOSSIP_KEY = "=address"
MACS_MAX = 8  # a gossip entry holds 128 bytes


class Penalty(IntEnum):
    """Why a device is a worse holder. It hands the address to a candidate with a lower penalty."""

    NONE = 0
    LACKS_PORTS = 1
    DRAINED = 2
    LEAVING = 3


class AddressClaim(Struct, frozen=True, array_like=True):
    """The gossip entry of a device that can hold the address."""

    address: str
    macs: tuple[bytes, ...]
    """Linux answers ARP on every interface, so a device may have several on one LAN."""
    holds: bool = False
    penalty: int = Penalty.NONE
    was_minority: bool = False
    """Whether it has recently held the address in a minority, or in a half without the gateway."""
    is_wireless: bool = False
    takeovers: int = 0
    """A change shows the holder that clients may have followed this device in a network split."""

    @property
    def weakness(self) -> tuple[int, bool]:
        """Return the part of the rank that a holder can act on while its gossip is stale."""
        return self.penalty, self.was_minority

    def rank_key(self, device: str) -> tuple[object, ...]:
        """Return the sort key of the takeover order."""
        return self.weakness, self.is_wireless, rendezvous_hash(self.address, device)


def read_claims(view: MeshView, address: str) -> dict[str, AddressClaim]:
    """Return the claims of all neighbours, including dead ones, by device ID."""
    claims = {}
    for device in view.peers:
        body = view.gossip_body(device, GOSSIP_KEY)
        claim = decoding.try_decode(body, AddressClaim, codec=decoding.MSGPACK)
        if claim and claim.address == address:
            claims[device] = claim
    return claims
