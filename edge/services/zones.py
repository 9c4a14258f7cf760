"""Classifies IP addresses for the egress policy, for example as loopback or external.

This is a separate module so that the image relay process can use it without loading the document
model.
"""

from ipaddress import IPv6Address, ip_address, ip_network
from typing import Literal

from edge.errors import RequestError

GATEWAY_ADDRESS = ip_address("240.0.0.1")
"""The device's address as its containers see it."""
OVERLAY_NETWORKS = (ip_network("240.0.0.0/7"), ip_network("fd54:7574:7469::/48"))
"""The IP address ranges of containers and services."""
HTTP_FORBIDDEN = 403

IpAddressCategory = Literal["loopback", "device", "overlay", "external"]


class RegistryRedirectGuard:
    """Blocks a registry's redirects to the device itself or to its containers (SSRF).

    The first connection goes to the registry itself, which may be on the device.
    """

    def __init__(self) -> None:
        """Create a guard that has seen no connection yet."""
        self._registry: tuple[str, int] | None = None

    def check_redirect_target(self, address: str, port: int) -> None:
        """Raise `RequestError` if no request may be sent to this peer."""
        self._registry = self._registry or (address, port)
        if (address, port) != self._registry and classify_ip_address(address) != "external":
            problem = f"the registry redirects to port {port} of {address}"
            remedy = "use a registry without such redirects, or deploy as an operator with `--host`"
            text = f"{problem}, which is beyond the operator's scope; {remedy}"
            raise RequestError(HTTP_FORBIDDEN, "out-of-scope", text)


def classify_ip_address(address: str) -> IpAddressCategory:
    """Classify an IP address; raise `ValueError` for a host name."""
    parsed = ip_address(address)
    if isinstance(parsed, IPv6Address) and parsed.ipv4_mapped:
        parsed = parsed.ipv4_mapped
    if parsed.is_loopback or parsed.is_unspecified:  # Linux treats both alike
        return "loopback"
    if parsed.is_link_local or parsed == GATEWAY_ADDRESS:
        return "device"
    return "overlay" if any(parsed in each for each in OVERLAY_NETWORKS) else "external"
