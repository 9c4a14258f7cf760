"""The published ports of a replica, as links."""

import ipaddress

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.model import Port
from hub.dashboard.model.snapshot import DashboardSnapshot

PORTS_SHOWN_MAX = 6
HTTPS_PORTS = frozenset({443, 8443})
HTTP_PORTS = frozenset({80, 81, 1880, 3000, 5000, 9000, 9090, *range(8000, 8200), 8888})
"""The usual ports of web servers. Manifests do not name a port's use, except in a health check."""


class PortLink(Struct, frozen=True):
    """A published port; ``url`` is empty if a browser cannot open it."""

    label: str
    url: str = ""


def list_ports(snapshot: DashboardSnapshot, row: ReplicaRow) -> list[PortLink]:
    """Return the ports of the revision that a replica runs."""
    revision = snapshot.rollouts.fleet.cache.history.deployment(
        row.deployment, row.running_revision or row.revision
    )
    workload = revision.workloads_by_name.get(row.workload) if revision else None
    if workload is None:
        return []
    address = row.address
    floating = snapshot.addresses.get(row.site)
    if workload.publish == "site" and floating and floating.holder:
        address = floating.address.partition("/")[0]
    health_url = workload.health.http if workload.health else ""
    links = [link_port(port, address, health_url) for port in workload.ports[:PORTS_SHOWN_MAX]]
    more = len(workload.ports) - len(links)
    return [*links, PortLink(f"and {more} more")] if more else links


def link_port(port: Port, device_address: str, health_url: str = "") -> PortLink:
    """Return the link to a port. Devices report their own address, so it may be any text."""
    is_bound = port.address not in {"", "0.0.0.0", "::"}  # noqa: S104 - nothing listens here
    unlinked = PortLink(f"{port.host}/{port.protocol}")
    try:
        address = ipaddress.ip_address(port.address if is_bound else device_address)
    except ValueError:
        return unlinked
    if address.is_loopback or address.is_unspecified or "%" in str(address):
        return unlinked
    host = f"[{address}]" if isinstance(address, ipaddress.IPv6Address) else str(address)
    label = f"{host}:{port.host}"
    is_usual = port.container in HTTP_PORTS | HTTPS_PORTS or port.host in {80, 443}
    is_probed = f":{port.container}/" in f"{health_url}/"
    if port.protocol != "tcp" or not (is_usual or is_probed):
        return PortLink(f"{label}/{port.protocol}")
    scheme = "https" if HTTPS_PORTS & {port.host, port.container} else "http"
    return PortLink(label, f"{scheme}://{label}/")
