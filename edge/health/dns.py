"""Devices that do not answer DNS queries from their LAN, at a site where DNS is on."""

from collections.abc import Iterable, Iterator

from edge.api.nodes import NodeRow
from edge.documents import SiteSettings
from edge.health.problems import Kind, Problem, Severity, device_subject
from edge.health.rows import FleetRows
from edge.services import site_dns

UNCONFIRMED = (
    "it has not confirmed the setting",
    "check that it is online and runs the current edge-node; see `edgectl events`",
)


def check_servers(rows: FleetRows) -> Iterator[Problem]:
    for site, settings in sorted(rows.ledger.newest(SiteSettings).items()):
        if not settings.dns:
            continue
        online = [row for row in rows.devices_by_site.get(site, ()) if row.reporting]
        silent = silent_devices(online)
        is_down = len(silent) == len(online) and UNCONFIRMED not in silent.values()
        severity: Severity = "error" if is_down else "notice"
        for name, (reason, remedy) in silent.items():
            subject = device_subject(rows.devices[name])
            summary = f"site {site}: {name} does not answer DNS: {reason}"
            yield Problem(
                Kind.DNS_NOT_SERVED, subject, severity, summary, remedy, can_start_alert=is_down
            )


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
