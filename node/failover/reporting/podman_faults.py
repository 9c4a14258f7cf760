"""Gossips that Podman is broken on this device, so that failover picks another device.

Neighbours that run Tutti's first release ignore this gossip. If two devices then take over the same
replica, `node.failover.conflicts` resolves it.
"""

from collections.abc import Mapping

import msgspec

from edge.placement import NodeView
from edge.util.text_utils import to_single_line
from netmesh.view import MeshView

GOSSIP_KEY = "trouble"
"""The gossip key for Podman errors; unlike a replica ID, it contains no slash."""
MAX_GOSSIP_BODY_BYTES = 128  # bytes in a gossip entry


def encode(fault: str) -> bytes:
    """Encode a Podman error message as a gossip body, truncated to fit."""
    return to_single_line(fault).encode()[:MAX_GOSSIP_BODY_BYTES]


def decode(body: bytes) -> str:
    """Decode a neighbour's Podman error message, made safe to display; "" for none."""
    return to_single_line(body.decode(errors="ignore"))


def nodes_with_podman_faults(
    nodes: Mapping[str, NodeView], view: MeshView, own: Mapping[str, str]
) -> Mapping[str, NodeView]:
    """Return the site's devices, each annotated with its gossiped Podman error.

    ``own`` maps this device's ID to its own error.
    """
    gossiped = {device: decode(each.get(GOSSIP_KEY, b"")) for device, each in view.gossip.items()}
    faults = {device: each for device, each in {**gossiped, **own}.items() if each}
    if not faults:
        return nodes
    return {
        device: msgspec.structs.replace(node, trouble=faults.get(device, ""))
        for device, node in nodes.items()
    }
