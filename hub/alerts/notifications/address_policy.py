"""SSRF protection: which IP addresses a webhook may connect to.

An IP address in the hub's own configuration is trusted, and may be a server next to the
hub. A host name is not: the owner of its DNS zone can point it at the router in the
hub's network. Names must therefore resolve to public addresses unless the webhook sets
``private = true``.
"""

import ipaddress

Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def rejection_reason(text: str, *, is_written: bool, is_private_meant: bool) -> str:
    """Return why a webhook must not connect to an address, or "" if it may.

    ``is_written`` means that the URL contains the IP address itself, not a host name.
    """
    address = _unwrap_ipv4(ipaddress.ip_address(text.partition("%")[0]))
    if address.is_link_local or address.is_multicast or address.is_unspecified:
        return f"{address} is not allowed: it is link-local, multicast or unspecified"
    if address.is_global or is_written or is_private_meant:
        return ""
    return f"it resolves to {address}, in a private network; allow with `private = true`"


def _unwrap_ipv4(address: Address) -> Address:
    """Return the IPv4 address embedded in an IPv6 address, or the address itself."""
    if isinstance(address, ipaddress.IPv4Address):
        return address
    return address.ipv4_mapped or address.sixtofour or address
