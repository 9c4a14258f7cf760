"""Finds hub URLs in the settings, the join file, the fleet's signed hub list or by mDNS.

The results are only candidates; a hub must still present valid signatures and TLS.
"""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from edge.names import FleetName
from edge.trust import Ledger
from edge.util import files
from netmesh.mdns import discovery
from node.device import systemd

HUB_PROXY_ADDRESS_FILE = "passed-on-by"
MDNS_TIMEOUT = 4.0
"""Seconds to listen for mDNS answers; one round trip takes about 1.6 s."""


def configured_urls(setting: str, join: Iterable[str], ledger: Ledger) -> tuple[str, ...]:
    """Return the hub URLs that need no discovery, best first."""
    trusted = ledger.trust.hubs if ledger.trust else ()
    urls = [setting, *join, *(hub.url for hub in trusted)]
    return tuple(dict.fromkeys(url for url in urls if url))


def save_hub_proxy_address(folder: Path, url: str, ledger: Ledger) -> None:
    """Save the address of the neighbour that proxied the hub during enrolment, if any.

    A new device knows no other neighbour yet. Raises `StoreError`.
    """
    trusted = ledger.trust.hubs if ledger.trust else ()
    hosts = {urlsplit(hub.url).hostname for hub in trusted}
    parts = urlsplit(url)
    if parts.hostname not in hosts:
        files.write(folder / HUB_PROXY_ADDRESS_FILE, f"{parts.hostname} {parts.port}".encode())


def saved_hub_proxy_address(folder: Path) -> tuple[tuple[str, int], ...]:
    """Return the broker proxy address of the neighbour used during enrolment, if any."""
    content = files.read(folder / HUB_PROXY_ADDRESS_FILE, at_most=300) or b""
    host, _, port = content.partition(b" ")
    return ((host.decode(), int(port) + 1),) if port.isdigit() else ()


def candidate_urls(fleet: str, addresses: Iterable[str]) -> Iterator[str]:
    """Yield the known URLs, then the hubs that mDNS finds.

    The systemd watchdog is pinged for each, because a list of dead hubs takes long.
    """
    for url in addresses:
        systemd.notify("WATCHDOG=1")
        yield url
    systemd.notify("WATCHDOG=1")
    for url in asyncio.run(discovery.find_hubs(FleetName(fleet), within=MDNS_TIMEOUT)):
        systemd.notify("WATCHDOG=1")
        yield url
