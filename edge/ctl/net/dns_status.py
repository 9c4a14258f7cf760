"""Names the devices of a site that do not answer DNS queries from their LAN."""

from collections.abc import Iterable, Iterator

from edge.api.nodes import NodeRow
from edge.ctl.output.findings import Finding, problem_finding, warning_finding
from edge.services import site_dns

UNCONFIRMED = (
    "it has not confirmed the setting",
    "check that it is online and runs the current edge-node; see `edgectl events`",
)


def site_devices(nodes: Iterable[NodeRow], site: str) -> list[NodeRow]:
    return [row for row in nodes if row.site == site and row.state not in {"revoked", "pending"}]


def is_awaited(row: NodeRow) -> bool:
    """Return whether an online device has yet to report its DNS status."""
    return row.reporting and not site_dns.reported_status(row.features)


def silent_devices(devices: Iterable[NodeRow]) -> dict[str, tuple[str, str]]:
    """Return the reason and the remedy for each device that is not known to answer."""
    statuses = {
        e.name: site_dns.reported_status(e.features if e.reporting else ()) for e in devices
    }
    return {
        name: site_dns.PROBLEMS.get(status, UNCONFIRMED)
        for name, status in statuses.items()
        if status != "serving"
    }


def check_site_dns(nodes: Iterable[NodeRow], site: str) -> Iterator[Finding]:
    """Report the online devices that do not answer, at a site where DNS is on."""
    online = [row for row in site_devices(nodes, site) if row.reporting]
    silent = silent_devices(online)
    is_down = len(silent) == len(online) and UNCONFIRMED not in silent.values()
    finding = problem_finding if is_down else warning_finding
    for name, (reason, remedy) in silent.items():
        yield finding("dns", f"site {site}: {name} does not answer DNS: {reason}", remedy)
