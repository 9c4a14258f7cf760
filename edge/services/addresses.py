"""A service's virtual IP address, derived from its name so that none is allocated.

All devices and `edgectl` compute the same address, and it never changes. Ordinary
networks do not use ``241.0.0.0/8``. Two names may collide (`policy.address_conflicts`):
with 200 services the chance is 0.1 %.
"""

import hashlib

_HOSTS = 2**24 - 2  # without the network and broadcast addresses


def service_address(deployment: str, workload: str) -> str:
    """Return the virtual IP address of a service, such as ``shop/db``."""
    digest = hashlib.sha256(f"{deployment}/{workload}".encode()).digest()
    host = int.from_bytes(digest, "big") % _HOSTS + 1
    return f"241.{host >> 16}.{host >> 8 & 255}.{host & 255}"
