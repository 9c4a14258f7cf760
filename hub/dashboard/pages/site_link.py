"""The only page that a site's dashboard link opens.

The other pages are rendered from the whole fleet. This template gets nothing but `SiteLinkPage`,
which holds names and states from one site, and no text that a device has reported.
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.alerts import AlertRow, Alerts
from edge.util.text_utils import pluralise
from hub.alerts.site_problems import replica_site
from hub.dashboard.model.badges import DEVICE_BADGES, Badge
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages.rendering import render
from hub.dashboard.parts import freshness, verdict
from hub.dashboard.parts.freshness import WarningBanner
from hub.dashboard.parts.times import TimeFormatter

DEVICE_STATES: dict[Badge, str] = {
    "ok": "online",
    "warning": "not working",
    "offline": "unreachable",
    "isolated": "poorly connected",
    "new": "awaiting approval",
    "inactive": "out of service",
    "closed": "closed",
}


class StatusRow(Struct, frozen=True, kw_only=True):
    """The name and state of one device or replica, as a site's dashboard link shows them."""

    name: str
    badge: Badge
    state: str
    node: str = ""
    last_seen: float = 0.0
    """Set for a device that is down or unreachable."""


class SiteLinkPage(Struct, frozen=True, kw_only=True):
    """All the data that the page behind a site's dashboard link shows."""

    name: str
    title: str
    devices: Sequence[StatusRow]
    replicas: Sequence[StatusRow]
    alerts: Sequence[AlertRow]
    ended: Sequence[AlertRow]
    banners: Sequence[WarningBanner]
    as_of: float
    """When the page's data was last current; 0.0 if that is unknown."""
    is_complete: bool
    """False while the hub does not know the devices' states, or has yet to check the alerts."""


def build_page(
    snapshot: DashboardSnapshot, site: str, alerts: Alerts | None, clock: TimeFormatter
) -> SiteLinkPage:
    """Build a site's share page. ``alerts`` are the site's, or None before the first check."""
    members = snapshot.site_devices(site)
    devices = [_device_row(each) for each in members]
    ledger = snapshot.rollouts.fleet.ledger
    replicas = [
        StatusRow(name=each.workload, badge=each.badge, state=each.state, node=each.row.node)
        for _, each in sorted(snapshot.replicas.items())
        if replica_site(replace(each.row, site=snapshot.site_of(each.row)), ledger) == site
    ]
    known = alerts or Alerts()
    banners = freshness.list_banners(snapshot, clock, members)
    is_complete = alerts is not None and not banners
    state = _describe_state(devices, replicas, known.alerts)
    if not state and verdict.needs_attention(snapshot, site=site):
        state = "needs attention"
    if not state and all(each.badge == "closed" for each in devices):
        state = "is closed"
    title = f"{site} {state or ('is up' if is_complete else 'is being checked')}."
    return SiteLinkPage(
        name=site,
        title=f"The state of {site} is unknown." if snapshot.is_stale else title,
        devices=devices,
        replicas=replicas,
        alerts=[_without_heading(each, site) for each in known.alerts],
        ended=[_without_heading(each, site) for each in known.ended],
        banners=banners,
        as_of=min((each.since for each in banners), default=clock.now),
        is_complete=is_complete,
    )


def render_page(page: SiteLinkPage, clock: TimeFormatter) -> str:
    return render("site_link.html", {"page": page, "clock": clock, "is_polled": True}).page


def _device_row(device: DeviceSummary) -> StatusRow:
    # The state "down" means that a replica is, which has its own row.
    badge = "ok" if device.state == "down" else DEVICE_BADGES.get(device.state, "offline")
    last_seen = device.since if device.state in {"dead", "offline"} else 0.0
    return StatusRow(name=device.name, badge=badge, state=DEVICE_STATES[badge], last_seen=last_seen)


def _describe_state(
    devices: Sequence[StatusRow], replicas: Sequence[StatusRow], alerts: Sequence[AlertRow]
) -> str:
    """Return the end of a headline about a site, such as "is unreachable"; "" if all is well."""
    if not devices:
        return "has no devices"
    if all(each.badge == "offline" for each in devices):
        return "is unreachable"
    if down := sum(each.badge == "down" for each in replicas):
        return f"has {pluralise(down, 'application')} down"
    if active := sum(not each.is_resolving for each in alerts):
        return f"has {pluralise(active, 'alert')}"
    badges = {each.badge for each in (*devices, *replicas)}
    return "" if badges in ({"ok"}, {"closed"}) else "is not fully up"


def _without_heading(alert: AlertRow, site: str) -> AlertRow:
    return replace(alert, text=alert.text.removeprefix(f"{site}: "))
