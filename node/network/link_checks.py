"""Warns of a LAN that can cause needless failovers, or that costs traffic on the uplink."""

from collections.abc import Collection
from ipaddress import ip_address, ip_network

from msgspec import Struct

from edge.model.status import WIFI_PROBLEM
from edge.util import units
from netmesh.addresses import NetworkState, connected_lan_addresses
from netmesh.view import MeshView
from node.device.problems import DeviceProblems

RELAY_PROBLEM = "mesh-traffic"
RELAY_RECOVERY = units.HOUR
"""Seconds without relayed traffic after which an exceeded budget counts as kept again."""
LAN_FAULTS_GOSSIP_KEY = "lan-faults"
STARTUP_PERIOD = 30.0
"""Seconds that a new daemon may need to connect to the hub and its neighbours."""


def has_lan_symptom(view: MeshView, uptime: float, *, has_hub: bool) -> bool:
    """Return whether the hub is unreachable, or a neighbour is reachable only indirectly.

    Either may be due to a fault of this device's LAN link. Both are ignored during start-up.
    """
    is_connected = has_hub and not any(each.is_indirect for each in view.peers.values())
    return uptime >= STARTUP_PERIOD and not is_connected


def has_gossiped_lan_faults(view: MeshView) -> bool:
    return any(view.gossip_body(device, LAN_FAULTS_GOSSIP_KEY) for device in view.peers)


def reaches_peers_by_wifi(state: NetworkState, wireless: Collection[int], view: MeshView) -> bool:
    """Return whether only Wi-Fi connects this device to the subnets of its neighbours.

    ``wireless`` has the indices of the Wi-Fi interfaces.
    """
    peers = [ip_address(each.address[0]) for each in view.peers.values() if each.address]
    interfaces = {
        own.interface
        for own in connected_lan_addresses(state)
        if any(peer in ip_network((own.address, own.prefix), strict=False) for peer in peers)
    }
    return bool(interfaces) and interfaces.issubset(wireless)


def report_wifi(problems: DeviceProblems, site: str) -> None:
    summary = "it reaches its neighbours by Wi-Fi, where a stall of a second can cause a failover"
    advice = f"use a cable, or run `edgectl site failure-timeout {site} 10s`"
    problems.report(WIFI_PROBLEM, summary, advice, is_limitation=True)


class RelayBudget(Struct):
    """Tracks the daily budget for mesh traffic relayed through the broker, as a leaky bucket.

    Exceeding it is only reported: without that traffic, healthy devices would be declared dead.
    """

    bytes_per_day: float
    """0 for no limit."""
    raises_alert: bool
    _level: float = 0.0
    _total: int = 0
    _checked_at: float = 0.0

    def check(self, problems: DeviceProblems, total: int, now: float) -> None:
        """Report or resolve an exceeded budget; ``total`` is the bytes relayed since the start."""
        budget = self.bytes_per_day
        if not budget:
            return
        rate = budget / units.DAY
        remaining = max(0.0, self._level - (now - self._checked_at) * rate)
        self._level = min(budget, remaining + total - self._total)
        self._total = total
        self._checked_at = now
        if self._level >= budget:
            problems.report(
                RELAY_PROBLEM,
                f"heartbeats through the broker exceed {budget / 1e6:g} MB a day of its uplink",
                "repair the LAN, or give each LAN its own site; see `edgectl cost`",
                is_limitation=not self.raises_alert,
            )
        elif self._level < budget - RELAY_RECOVERY * rate:
            problems.resolve(RELAY_PROBLEM)
