"""The one-sentence summary of fleet health, based only on what the hub knows."""

from collections.abc import Sequence
from math import isinf

from msgspec import Struct

from edge.health import Kind
from edge.util.text_utils import pluralise
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.devices import DeviceSummary, is_or_are
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts import attention, verdict
from hub.dashboard.parts.attention import SENSOR_TITLES

UNREACHABLE_BADGES: frozenset[Badge] = frozenset({"offline", "isolated"})


class Headline(Struct, frozen=True, kw_only=True):
    """A headline, the sentence below it, and a short title for the browser tab."""

    title: str
    text: str
    tab: str

    @property
    def brief(self) -> str:
        """Return the first sentence below the headline, for the wall-mounted status display."""
        return f"{self.text.partition('. ')[0].rstrip('.')}."


def fleet_headline(snapshot: DashboardSnapshot) -> Headline:
    """Summarise the fleet's health."""
    devices = [each for each in snapshot.devices.values() if each.state != "revoked"]
    if not devices:
        text = "Create a join file, copy it to a device’s SD card and switch the device on."
        return Headline(title="No devices yet.", text=text, tab="empty")
    if snapshot.is_stale and not snapshot.lacks_broker:
        text = "Device and replica states may be out of date."
        return Headline(title="The state of the fleet is unknown.", text=text, tab="stale")
    if snapshot.lacks_broker:
        text = "Device and replica states are stale. Workloads do not need the broker to run."
        return Headline(title="The broker is unreachable.", text=text, tab="stale")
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
        return Headline(title="All devices are offline.", text=text, tab="all offline")
    if down > expected:
        left = down - expected
        total = pluralise(len(snapshot.replicas), "replica")
        title = _outage_headline(snapshot) or f"{left} of {total} {is_or_are(left)} down."
        tab = f"{left} down"
    elif title := _unreachable_headline(snapshot, devices):
        tab = "unreachable"
    elif title := _sensor_headline(snapshot):
        tab = "sensor alert"
    else:
        title, tab = _quiet_headline(snapshot, is_all_known=not down and not badges.get("offline"))
    return Headline(title=title, text=text, tab=tab)


def _quiet_headline(snapshot: DashboardSnapshot, *, is_all_known: bool) -> tuple[str, str]:
    """Return the headline and the tab's title of a fleet without an outage."""
    title = "No replicas are down." if is_all_known else "No replicas are down outside maintenance."
    if not verdict.needs_attention(snapshot):
        return title, "healthy"
    badges = {each.badge for each in attention.list_items(snapshot)}
    if badges - {"new", "busy"}:
        title = "The fleet needs attention."
    awaited = (*snapshot.pending_devices, *attention.awaited_approvals(snapshot.problems, snapshot))
    if awaited:
        title += f" {pluralise(len(awaited), 'device')} awaiting approval."
    return title, verdict.ATTENTION_TAB if badges or not snapshot.maintenance else "maintenance"


def _outage_headline(snapshot: DashboardSnapshot) -> str:
    """Name the workloads of which no replica serves at a site; "" for none."""
    workloads = set()
    sites = set()
    for problem in snapshot.problems:
        replicas = (snapshot.replicas.get(row.slot) for row in problem.replicas)
        is_down = any(each and each.badge == "down" for each in replicas)
        affected = snapshot.problem_sites(problem) - snapshot.maintenance.keys()
        if problem.kind.alert == "workload-down" and is_down and affected:
            workloads.add(problem.replicas[0].full_workload_name)
            sites |= affected - {""}
    if not workloads:
        return ""
    subject = min(workloads) if len(workloads) == 1 else pluralise(len(workloads), "workload")
    place = min(sites) if len(sites) == 1 else pluralise(len(sites), "site")
    return f"{subject} {is_or_are(len(workloads))} down{f' at {place}' if sites else ''}."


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
    if healthy == total > 1:
        return f"All {total} replicas are healthy."
    closed = badges.get("closed", 0)
    changing = total - healthy - unreachable - down - unverified - closed
    counts = {
        "not verified": unverified,
        "on unreachable devices": unreachable,
        "at closed sites": closed,
        "in transition": changing,
        "down": down,
    }
    parts = [f"{count} {is_or_are(count)} {state}" for state, count in counts.items() if count]
    parts += [f"{expected} of them under maintenance"] if expected else []
    summary = f"{healthy} of {pluralise(total, 'replica')} {is_or_are(healthy)} healthy"
    return f"{summary}. {', '.join(parts)}." if parts else f"{summary}."
