"""Gossips that Podman is not working here, so that neighbours choose another standby.

The fault is a placement filter for takeovers, like any other fact about a device. A
neighbour on the first release ignores it; any resulting conflict is resolved as usual
(`node.failover.conflicts`).
"""

from collections.abc import Callable, Mapping

import msgspec
from msgspec import Struct

from edge.legible import line
from edge.placement import NodeView
from netmesh.view import View

KEY = "trouble"
"""Cannot collide with a slot's key, which contains a slash."""
BODY_MAX = 128  # bytes in a gossip entry


def encode(fault: str) -> bytes:
    """Encode a fault message as a gossip body, truncated to fit."""
    return line(fault).encode()[:BODY_MAX]


def decode(body: bytes) -> str:
    """Return a neighbour's fault message, safe to display; "" for none."""
    return line(body.decode(errors="ignore"))


def noted(
    nodes: Mapping[str, NodeView], view: View, own: Mapping[str, str]
) -> Mapping[str, NodeView]:
    """Return the site's devices with their faults; ``own`` is this device's."""
    gossiped = {
        device: decode(entries.get(KEY, b""))
        for device, entries in view.rumours.items()
    }
    faults = {device: each for device, each in {**gossiped, **own}.items() if each}
    if not faults:
        return nodes
    return {
        device: msgspec.structs.replace(node, trouble=faults.get(device, ""))
        for device, node in nodes.items()
    }


class Notice(Struct):
    """Gossips this device's Podman fault whenever it changes."""

    announce: Callable[[str, bytes], None]
    withdraw: Callable[[str], None]
    _announced: str = ""

    def tell(self, fault: str) -> None:
        """Announce a changed fault; "" withdraws it."""
        if fault == self._announced:
            return
        self._announced = fault
        if fault:
            self.announce(KEY, encode(fault))
        else:
            self.withdraw(KEY)
