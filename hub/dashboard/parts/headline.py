"""The one-sentence summary of fleet health, based only on what the hub knows."""

from collections.abc import Sequence
from math import isinf

from msgspec import Struct

from edge.health import Kind
from edge.util.text_utils import pluralise
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.devices import DeviceSummary, is_or_are
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.attention import SENSOR_TITLES

UNREACHABLE_BADGES: frozenset[Badge] = frozenset({"offline", "isolated"})


class FleetHeadline(Struct, frozen=True, kw_only=True):
    """A headline, the sentence below it, and a short title for the browser tab."""

    title: str
    text: str
    tab: str

    @property
    def brief(self) -> str:
        """Return the first sentence below the headline, for the wall-mounted status display."""
        return f"{self.text.partition('. ')[0].rstrip('.')}."


def fleet_headline(snapshot: DashboardSnapshot) -> FleetHeadline:
    """Summarise the fleet's health."""
    devices = [each for each in snapshot.devices.values() if each.state != "revoked"]
    if not devices:
        text = "Create a join file, copy it to a device’s SD card and switch the device on."
        return FleetHeadline(title="No devices yet.", text=text, tab="empty")
    if snapshot.lacks_broker:
        text = "Device and replica states are stale. Workloads do not need the broker to run."
        return FleetHeadline(title="The broker is unreachable.", text=text, tab="stale")
    badges = count_badges(each.badge for each in snapshot.replicas.values())
    expected = sum(len(e.down_replicas) for e in devices if e.site in snapshot.maintenance)
    down = badges.get("down", 0)
    unreachable = sum(badges.get(each, 0) for each in UNREACHABLE_BADGES)
    unverified = sum(each.is_unverified for each in snapshot.replicas.values())
    text = _replica_summary(badges, unreachable, down, expected, unverified)
    if isinf(snapshot.listens_since) or all(each.badge == "offline" for each in devices):
        text = (
            "The hub has no contact with any device. Check their power and uplink, and the broker."
        )
        return FleetHeadline(title="All devices are offline.", text=text, tab="all offline")
    if down > expected:
        left = down - expected
        total = pluralise(len(snapshot.replicas), "replica")
        title = f"{left} of {total} {is_or_are(left)} down."
        return FleetHeadline(title=title, text=text, tab=f"{left} down")
    if unknown := _unreachable_headline(snapshot, devices):
        return FleetHeadline(title=unknown, text=text, tab="unreachable")
    is_all_known = not down and not badges.get("offline")
    title = "No replicas are down." if is_all_known else "No replicas are down outside maintenance."
    sensors = _sensor_headline(snapshot)
    title = sensors or title
    if snapshot.pending_devices:
        title += f" {pluralise(len(snapshot.pending_devices), 'device')} awaiting approval."
    return FleetHeadline(title=title, text=text, tab="sensor alert" if sensors else "healthy")


def _sensor_headline(snapshot: DashboardSnapshot) -> str:
    """Name the worst kind of sensor alert outside maintenance; "" for none."""
    active = (each for each in snapshot.extras.alerts if not each.is_resolving)
    kinds = {e.kind for e in active if not e.sites or set(e.sites) - snapshot.maintenance.keys()}
    return next((f"{title}." for kind, title in SENSOR_TITLES.items() if kind in kinds), "")


def _unreachable_headline(snapshot: DashboardSnapshot, devices: Sequence[DeviceSummary]) -> str:
    """Name the sites or count the replicas whose state the hub does not know; "" for none."""
    watched = [e for e in devices if e.site not in snapshot.maintenance]
    unreachable = (e.subject.site for e in snapshot.problems if e.kind is Kind.SITE_UNREACHABLE)
    if sites := [site for site in unreachable if site not in snapshot.maintenance]:
        subject = sites[0] if len(sites) == 1 else f"{len(sites)} sites"
        return f"{subject} {is_or_are(len(sites))} unreachable: power or uplink."
    unknown = sum(each.badge == "offline" for device in watched for each in device.replicas)
    return f"The state of {pluralise(unknown, 'replica')} is unknown." if unknown else ""


def _replica_summary(
    badges: dict[Badge, int], unreachable: int, down: int, expected: int, unverified: int
) -> str:
    """Summarise replica health; ``expected`` counts the replicas down for site maintenance."""
    total = sum(badges.values())
    healthy = badges.get("ok", 0) - unverified
    if not total:
        return "Nothing is deployed yet."
    if healthy == total:
        return f"All {pluralise(total, 'replica')} {is_or_are(total)} healthy."
    changing = total - healthy - unreachable - down - unverified
    counts = {
        "not verified": unverified,
        "on unreachable devices": unreachable,
        "in transition": changing,
        "down": down,
    }
    parts = [f"{count} {is_or_are(count)} {state}" for state, count in counts.items() if count]
    parts += [f"{expected} of them under maintenance"] if expected else []
    summary = f"{healthy} of {pluralise(total, 'replica')} {is_or_are(healthy)} healthy"
    return f"{summary}. {', '.join(parts)}."
