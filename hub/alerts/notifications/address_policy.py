"""SSRF protection: which IP addresses a webhook may connect to.

An IP address in the hub's own configuration is trusted, and may be a server next to the
hub. A host name is not: the owner of its DNS zone can point it at the router in the
hub's network. Names must therefore resolve to public addresses unless the webhook sets
``private = true``.
"""

import ipaddress


def rejection_reason(text: str, *, is_literal: bool, allow_private: bool) -> str:
    """Return why a webhook must not connect to an address, or "" if it may.

    ``is_literal`` means that the URL contains the IP address itself, not a host name.
    """
    address = ipaddress.ip_address(text.partition("%")[0])
    if isinstance(address, ipaddress.IPv6Address):  # check the embedded IPv4 address, if any
        address = address.ipv4_mapped or address.sixtofour or address
    if address.is_link_local or address.is_multicast or address.is_unspecified:
        return f"{address} is not allowed: it is link-local, multicast or unspecified"
    if address.is_global or is_literal or allow_private:
        return ""
    return f"the host resolves to {address}, in a private network; set `private = true` to allow"
