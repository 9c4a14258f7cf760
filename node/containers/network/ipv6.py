"""An IPv6 Podman network for the containers of IPv6-only devices.

Podman's default network is IPv4-only, so on an IPv6-only LAN its containers are
unreachable. Dual-stack devices stay on the default network: netavark does not route
``[::1]`` to ports published over IPv6, so connections to ``localhost`` would hang.

Containers join the network when they are created; running ones are not moved.
"""

import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from edge.util import files
from netmesh import addresses, netlink
from netmesh.addresses import NetworkState
from node.containers.podman_api import PodmanApi, PodmanRequest

NETWORK_NAME = "tutti"
NETWORK_OPTIONS = {"driver": "bridge", "ipv6_enabled": True, "dns_enabled": False}
IPV4_LINK_LOCAL_PREFIX = "169.254."  # self-assigned when there is no IPv4 network
IPV6_SYSCTLS = Path("/proc/sys/net/ipv6/conf")
ACCEPT_RA_UNLESS_FORWARDING = "1"
"""The ``accept_ra`` value that ignores router advertisements while forwarding."""


def is_ipv6_only(machine: NetworkState) -> bool:
    own = addresses.external_addresses(machine)
    is_ipv4 = any(":" not in each and not each.startswith(IPV4_LINK_LOCAL_PREFIX) for each in own)
    return bool(own) and not is_ipv4


class Ipv6Network(Struct, kw_only=True):
    """Manages the IPv6 network in Podman. Methods block, so call them from a thread."""

    api: PodmanApi
    is_unsupported: bool = False
    """Whether the kernel or netavark turned out not to support the network."""

    def join(self, spec: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the container spec, attached to the IPv6 network if the device is IPv6-only."""
        if spec["netns"]["nsmode"] != "bridge" or self.is_unsupported:
            return spec
        machine = netlink.read_network_state()
        if not is_ipv6_only(machine) or forwarding_breaks_slaac(machine, IPV6_SYSCTLS):
            return spec
        if not self.api.exists(f"/networks/{NETWORK_NAME}"):
            body = {"name": NETWORK_NAME, **NETWORK_OPTIONS}
            self.api.send_request(PodmanRequest("POST", "/networks/create", body=body))
        return {**spec, "Networks": {NETWORK_NAME: {}}}

    def caused_start_failure(self, container: str, problem: str) -> bool:
        """Return whether this network is why a container failed to start.

        A minimal kernel may lack IPv6 NAT. The network is then not used again until the
        daemon restarts.
        """
        if "netavark" not in problem or self.is_unsupported:
            return False
        settings = self.api.inspect(container).get("NetworkSettings") or {}
        self.is_unsupported = NETWORK_NAME in (settings.get("Networks") or {})
        return self.is_unsupported


def forwarding_breaks_slaac(machine: NetworkState, sysctls: Path) -> bool:
    """Return whether enabling forwarding would drop autoconfigured addresses."""
    if _read(sysctls / "all" / "forwarding") == "1":
        return False
    own = addresses.external_addresses(machine)
    indexes = {each.interface for each in machine.addresses if each.address in own}
    names = {name for index, name in socket.if_nameindex() if index in indexes}
    return any(_read(sysctls / name / "accept_ra") == ACCEPT_RA_UNLESS_FORWARDING for name in names)


def _read(path: Path) -> str:
    """Return a sysctl's value; "" if the interface is gone, or there is no IPv6."""
    return files.read_small_file_or_empty(str(path)).strip()
