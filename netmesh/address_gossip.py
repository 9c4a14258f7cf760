"""Exchanges addresses with peers that answer only through a neighbour or the broker.

If two devices change their addresses together, neither can reach the other to show its new one.
Gossip still arrives, and needs neither the hub nor multicast. The addresses are only candidates.
"""

import asyncio

from edge.util.async_events import wait_for_event
from netmesh import addresses, netlink
from netmesh.mesh import Mesh

GOSSIP_KEY = "addresses"
ADDRESSES_MAX = 3  # as many IPv6 addresses as fit into a gossip entry
POLL_INTERVAL = 5.0  # seconds, while a peer has no direct path


async def exchange_addresses(mesh: Mesh, port: int, changed: asyncio.Event) -> None:
    """Run until cancelled. ``changed`` is set whenever the mesh view changes."""
    announced = b""
    while True:
        changed.clear()
        view = mesh.view
        indirect = [each.device for each in view.peers.values() if each.is_indirect]
        for device in indirect:
            for address in _decode(view.gossip_body(device, GOSSIP_KEY)):
                mesh.add_candidate_address(device, (address, port))
        if indirect and (own := _encode_own_addresses()) != announced:
            mesh.announce(GOSSIP_KEY, own)
            announced = own
        await wait_for_event(changed, POLL_INTERVAL if indirect else None)


def _encode_own_addresses() -> bytes:
    own = addresses.external_addresses(netlink.read_network_state())
    return " ".join(own[:ADDRESSES_MAX]).encode()


def _decode(body: bytes) -> list[str]:
    words = body.decode("ascii", "replace").split()[:ADDRESSES_MAX]
    return [each for each in words if addresses.is_usable_by_peers(each)]
