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

from netmesh import addresses, netlink
from netmesh.addresses import Machine
from node.containers.podman_api import NOT_FOUND, Call, PodmanApi

NAME = "tutti"
NETWORK = {
    "name": NAME,
    "driver": "bridge",
    "ipv6_enabled": True,
    "dns_enabled": False,
}
LINK_LOCAL = "169.254."  # self-assigned when there is no IPv4 network
CONFIGURED = Path("/proc/sys/net/ipv6/conf")
FORGETS = "1"
"""The ``accept_ra`` value that ignores router advertisements while forwarding."""


def is_needed(machine: Machine) -> bool:
    own = addresses.outward(machine)
    is_ipv4 = any(":" not in each and not each.startswith(LINK_LOCAL) for each in own)
    return bool(own) and not is_ipv4


class OwnNetwork(Struct, kw_only=True):
    """Manages the IPv6 network in Podman. Methods block, so call them from a thread."""

    api: PodmanApi
    cannot: bool = False
    """Whether the kernel or netavark turned out not to support the network."""

    def join(self, spec: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the container spec, attached to this network if it is needed."""
        if spec["netns"]["nsmode"] != "bridge" or self.cannot:
            return spec
        machine = netlink.machine()
        if not is_needed(machine) or would_forget(machine, CONFIGURED):
            return spec
        reply = self.api.call(
            Call("GET", f"/networks/{NAME}/exists"), missing_is_fine=True
        )
        if reply.status == NOT_FOUND:
            self.api.call(Call("POST", "/networks/create", body=NETWORK))
        return {**spec, "Networks": {NAME: {}}}

    def is_at_fault(self, container: str, problem: str) -> bool:
        """Return whether this network is why a container failed to start.

        A minimal kernel may lack IPv6 NAT. The network is then not used again until the
        daemon restarts.
        """
        if "netavark" not in problem or self.cannot:
            return False
        request = Call("GET", f"/containers/{container}/json")
        answer = self.api.call(request, missing_is_fine=True)
        if answer.status == NOT_FOUND:
            return False
        settings = answer.json().get("NetworkSettings") or {}
        self.cannot = NAME in (settings.get("Networks") or {})
        return self.cannot


def would_forget(machine: Machine, sysctls: Path) -> bool:
    """Return whether enabling forwarding would drop autoconfigured addresses."""
    if _read(sysctls / "all" / "forwarding") == "1":
        return False
    own = addresses.outward(machine)
    indexes = {each.interface for each in machine.addresses if each.address in own}
    names = {name for index, name in socket.if_nameindex() if index in indexes}
    return any(_read(sysctls / name / "accept_ra") == FORGETS for name in names)


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:  # the interface is gone, or there is no IPv6
        return ""
