"""Decides how well this device is connected, from its link and the neighbours that it reaches.

A device whose network interface has no carrier signal is unplugged, and so has no clients. The
exception is two devices that are cabled directly to each other, where one loses its carrier when
the other fails. Two devices are assumed to be cabled like that unless they had a default gateway.
"""

from collections.abc import Container
from contextlib import suppress
from typing import Protocol

from msgspec import Struct

from edge.errors import StoreError
from netmesh.view import MeshView
from node.device.state_files import StateFile, StateFolder
from node.failover.claims import Side
from node.failover.takeover_order import network_partition_state

GATEWAY_FILE = StateFile("gateway-seen.json", bool, on_damage="ignore")
"""Exists if a gateway answered when the whole site was last connected."""
CLOSE_WATCH_TIME = 60.0
"""Seconds after the loss of a neighbour in which the link is checked at every `POLL_INTERVAL`."""
POLL_INTERVAL = 1.0


class LinkState(Struct, frozen=True, kw_only=True):
    """The state of a device's connection to its LAN."""

    has_carrier: bool
    reaches_gateway: bool | None
    """None until the first probes have been answered, or have timed out."""


class LinkReader(Protocol):
    """Returns whether the LAN link is up, and whether the default gateway answers.

    A gateway at one of the ``neighbours``' addresses counts as no gateway.
    """

    def __call__(self, neighbours: Container[str], now: float, *, is_urgent: bool) -> LinkState: ...


def current_side(view: MeshView, link: LinkState, *, had_gateway: bool) -> Side:
    """Return how well this device is connected now, from its link and its reachable neighbours.

    ``had_gateway`` is whether the link used to lead to a default gateway. If not, a lost carrier
    may mean that a directly cabled neighbour has failed, and not that this device is unplugged.
    """
    partition = network_partition_state(view)
    if partition == "free":
        return Side.MAJORITY
    if link.has_carrier or view.reachable_count:
        return Side.GATEWAY if link.reaches_gateway else Side.CARRIER
    return Side.NO_CARRIER if partition == "half" and not had_gateway else Side.UNPLUGGED


class LinkTracker:
    """Reads the link, and remembers across boots whether it led to a gateway."""

    def __init__(self, read: LinkReader, disk: StateFolder) -> None:
        self.wake_at: float | None = None
        self._read = read
        self._disk = disk
        self._had_gateway = disk.exists(GATEWAY_FILE.name)

    def observe(self, view: MeshView, now: float) -> Side:
        peers = view.peers.values()
        missing = [each for each in peers if each.state != "alive"]
        is_urgent = any(now < each.since + CLOSE_WATCH_TIME for each in missing)
        self.wake_at = now + POLL_INTERVAL if is_urgent else None
        neighbours = {each.address[0] for each in peers if each.address}
        link = self._read(neighbours, now, is_urgent=is_urgent)
        is_connected = link.has_carrier and not missing
        if link.reaches_gateway or (is_connected and link.reaches_gateway is not None):
            self._remember(had_gateway=bool(link.reaches_gateway))
        return current_side(view, link, had_gateway=self._had_gateway)

    def _remember(self, *, had_gateway: bool) -> None:
        if had_gateway != self._had_gateway:
            self._had_gateway = had_gateway
            with suppress(StoreError):  # the next start learns it again
                self._disk.save(GATEWAY_FILE, had_gateway or None)
