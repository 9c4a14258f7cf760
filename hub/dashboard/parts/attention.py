"""The dashboard's "Needs attention" list: the fleet's problems, merged with the hub's alerts.

It lists causes, not symptoms, worst first: outages, then device failures without an outage, then
offline and unapproved devices. An offline site is one item, not one per device. An alert about a
device that is already listed joins that item. Sites under maintenance are left out.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.alerts import RESOLVING_SUFFIX, AlertRow
from edge.text_utils import join_truncated, pluralise
from hub.dashboard.model.badges import WORST_FIRST, Badge
from hub.dashboard.model.devices import (
    DeviceSummary,
    as_sentence,
    describe_exits,
    group_by_site,
    is_or_are,
)
from hub.dashboard.model.replicas import ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.times import TimeFormatter

SITE_OUTAGE_WINDOW = 2.0
"""Seconds within which a site's devices count as having gone offline together."""
DEVICE_OFFLINE_TEXT = "The device is unreachable. Check its power and network."
REDUNDANT_ALERT_KINDS = frozenset({"device-gone", "work-unplaced"})
"""Alert kinds that the "Needs attention" list omits, as it already shows the same problems."""
DEPLOYMENT_ALERT_KINDS = frozenset(
    {
        "rollout-stuck",
        "secret-unsealed",
        "workload-down",
        "replica-unhealthy",
        "job-failed",
        "job-missed",
        "log-forwarding-failed",
        "data-left-behind",
        "replication-lag",
        "volume-vanished",
    }
)
"""Alert kinds whose subject is a deployment or a part of one, not a device."""
HUB_ALERT_KINDS = frozenset(
    {
        "hub-write-failed",
        "hub-disk-filling",
        "image-missing",
        "image-store-filling",
        "alert-config-invalid",
        "notifications-failing",
        "dashboard-down",
    }
)
OUTAGE_ALERT_KINDS = frozenset({"workload-down", "job-failed"})
"""Alert kinds that are omitted while the list shows the same replicas as down."""


class AttentionItem(Struct, frozen=True, kw_only=True):
    """One problem that needs an operator's attention."""

    badge: Badge
    title: str
    href: str
    at: float = 0.0
    """When the problem started, or 0.0 if that is unknown."""
    text: str
    brief: str = ""
    """A shorter description of the problem, for the status view on wall-mounted screens."""
    advice: str = ""
    """The suggested fix, with commands in backticks. Not shown on wall-mounted screens."""
    devices: frozenset[str] = frozenset()
    """The names of the affected devices."""
    covered_alerts: frozenset[tuple[str, str]] = frozenset()
    """The (kind, affected object) pairs of alerts that are hidden as duplicates of this item."""


def find_problems(snapshot: DashboardSnapshot) -> tuple[AttentionItem, ...]:
    """Return the fleet's current problems, except at sites under maintenance."""
    devices = [e for e in snapshot.devices.values() if e.site not in snapshot.maintenance]
    items = [
        *_dead(devices),
        *_failing(devices),
        *_unschedulable(snapshot.replicas.values()),
        *_degraded(devices),
        *_offline(devices),
        *_isolated(devices),
        *_blocked_rollouts(snapshot),
        *_awaiting_approval(snapshot.pending_devices),
    ]
    return sort_by_severity(items)


def sort_by_severity(items: Iterable[AttentionItem]) -> tuple[AttentionItem, ...]:
    """Sort the "Needs attention" items by severity, then newest first."""
    return tuple(sorted(items, key=lambda e: (WORST_FIRST.index(e.badge), -e.at, e.title)))


def _names(devices: Iterable[DeviceSummary]) -> frozenset[str]:
    return frozenset(each.name for each in devices)


def _subject_and_link(site: str, group: Sequence[DeviceSummary]) -> tuple[str, str]:
    """Return a display name and URL: a single device's own, or for several devices their site's."""
    if len(group) == 1:
        return group[0].name, f"/nodes/{group[0].name}"
    return f"{len(group)} devices of {site}", f"/sites/{site}"


def _dead(devices: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
    dead = (each for each in devices if each.state == "dead")
    for site, group in group_by_site(dead):
        down = [each.name for device in group for each in device.down_replicas]
        moved = sum(len(device.moved) for device in group)
        subject, href = _subject_and_link(site, group)
        if down:
            back = "it is back" if len(group) == 1 else "they are back"
            outage = f"{join_truncated(dict.fromkeys(down))} {is_or_are(len(down))} down"
            also = f", {pluralise(moved, 'replica')} moved" if moved else ""
            where = " to neighbours" if moved else ""
            text = f"{outage} until {back}{also}{where}. Check its power and network."
            brief = f"{outage}{also}."
        else:
            covered = "a neighbour took over" if moved else "the device had no replicas to run"
            text = f"No service is down: {covered}."
            brief = as_sentence(covered)
        yield AttentionItem(
            badge="down" if down else "warning",
            title=f"{subject} {is_or_are(len(group))} dead",
            href=href,
            at=max(each.since for each in group),
            text=text,
            brief=brief,
            devices=_names(group),
        )


def _failing(devices: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
    """Yield workloads that are failing on devices that are not dead."""
    by_workload: dict[str, list[tuple[DeviceSummary, ReplicaSummary]]] = {}
    for device in devices:
        for each in device.down_replicas if device.state != "dead" else ():
            by_workload.setdefault(each.workload, []).append((device, each))
    for workload, failures in sorted(by_workload.items()):
        device, first = max(failures, key=lambda each: each[1].row.restarts)
        is_one = len(failures) == 1
        row = first.row
        is_one_site = len({each.site for each, _ in failures}) == 1
        place = f"in {device.site}" if is_one_site else f"on {len(failures)} devices"
        ended = "failed" if row.job else describe_exits(row)
        why = f"{'. Status' if row.job else ''}: {row.reason}" if row.reason else ""
        named = device.short_name if is_one_site else device.name
        flapping = (("flapping", f"{each.row.slot} on {each.row.node}") for _, each in failures)
        yield AttentionItem(
            badge="down",
            title=f"{workload} is failing {place}",
            href=f"/nodes/{device.name}" if is_one else f"/deployments/{row.deployment}",
            at=max(each.row.since for _, each in failures),
            text=f"On {named} it {ended}{why}.",
            brief=f"It {ended} on {named}.",
            devices=_names(each for each, _ in failures),
            covered_alerts=frozenset(flapping),
        )


def _unschedulable(replicas: Iterable[ReplicaSummary]) -> Iterator[AttentionItem]:
    """Yield workloads that have unschedulable replicas."""
    by_workload: dict[str, list[ReplicaSummary]] = {}
    for replica in replicas:
        if not replica.row.node:
            by_workload.setdefault(replica.workload, []).append(replica)
    for workload, unplaced in sorted(by_workload.items()):
        count = pluralise(len(unplaced), "replica")
        yield AttentionItem(
            badge="down",
            title=f"{workload}: {count} cannot be scheduled",
            href=f"/deployments/{unplaced[0].row.deployment}",
            text=unplaced[0].row.reason or "No device can run this workload.",
            brief="No device can run this workload.",
        )


def _degraded(devices: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
    """Yield devices that are not ready or have raised an alarm."""
    for device in devices:
        if device.badge == "warning" and device.state != "dead":
            problem = "is not ready" if device.state == "not ready" else "raised an alarm"
            yield AttentionItem(
                badge="warning",
                title=f"{device.name} {problem}",
                href=f"/nodes/{device.name}",
                at=device.since,
                text=device.reason,
                devices=_names([device]),
            )


def _offline(devices: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
    sizes = Counter(each.site for each in devices if each.state != "revoked")
    offline = (each for each in devices if each.state == "offline")
    for site, group in group_by_site(offline):
        times = [each.since for each in group]
        at_once = " at once" if max(times) - min(times) < SITE_OUTAGE_WINDOW else ""
        subject, href = _subject_and_link(site, group)
        title = f"{subject} {is_or_are(len(group))} offline"
        if len(group) == 1:
            text = brief = DEVICE_OFFLINE_TEXT
        elif len(group) == sizes[site]:
            title = f"{site} is offline"
            cause = "the site has lost power or its uplink. Its replicas may be down."
            text = f"All {len(group)} devices went offline{at_once}: {cause}"
            brief = "The site has lost power or its uplink."
        else:
            text = brief = "The devices are unreachable. Check their power and network."
        at = max(times)
        names = _names(group)
        yield AttentionItem(
            badge="offline", title=title, href=href, at=at, text=text, brief=brief, devices=names
        )


def _isolated(devices: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
    isolated = (each for each in devices if each.badge == "isolated")
    for site, group in group_by_site(isolated):
        is_parted = all(each.state == "partitioned" for each in group)
        subject, href = _subject_and_link(site, group)
        problem = "cannot reach neighbours" if is_parted else "cannot reach the hub"
        reason = as_sentence(group[0].reason)
        advice = "Check its network." if is_parted else "Check its uplink."
        yield AttentionItem(
            badge="isolated",
            title=f"{subject} {problem}",
            href=href,
            at=max(each.since for each in group),
            text=f"{reason} {advice}".strip(),
            brief=reason or "The device keeps running.",
            devices=_names(group),
        )


def _blocked_rollouts(snapshot: DashboardSnapshot) -> Iterator[AttentionItem]:
    """Yield rollouts that continue only after an operator's command."""
    for deployment in snapshot.deployments:
        name = deployment.name
        if (rollout := snapshot.rollouts.rollouts.get(name)) is None:
            continue
        memory = rollout.step.memory
        what = f"{name} {rollout.scope.version}"
        badge: Badge = "warning"
        if memory.phase == "promotable":
            badge = "new"
            text = "Promote or abort the rollout."
            title = f"{what} is running next to revision {rollout.scope.fallback}"
        elif memory.phase == "paused" and memory.paused:
            title = f"{what} was paused automatically"
            text = memory.paused
        else:
            continue
        href = f"/deployments/{name}"
        covered = frozenset({("rollout-stuck", name)})
        yield AttentionItem(
            badge=badge, title=title, href=href, at=memory.since, text=text, covered_alerts=covered
        )


def _awaiting_approval(devices: tuple[DeviceSummary, ...]) -> Iterator[AttentionItem]:
    if devices:
        sites = join_truncated(site for site, _ in group_by_site(devices))
        fingerprints = "their fingerprints" if len(devices) > 1 else "its fingerprint"
        yield AttentionItem(
            badge="new",
            title=f"{pluralise(len(devices), 'device')} awaiting approval",
            href="/enrol",
            at=max(each.since for each in devices),
            text=f"At {sites}. Compare {fingerprints}.",
        )


def merge_alerts_into_problems(
    problems: Iterable[AttentionItem], snapshot: DashboardSnapshot
) -> tuple[AttentionItem, ...]:
    """Merge the hub's alerts into the "Needs attention" items, without duplicates, worst first."""
    items = list(problems)
    for alert in _alerts(snapshot):
        if alert.sites and snapshot.maintenance.keys() >= set(alert.sites):
            continue
        devices = _devices(alert)
        keys = {(alert.kind, each) for each in alert.subjects}
        index = next((i for i, e in enumerate(items) if devices and devices <= e.devices), -1)
        if any(keys <= each.covered_alerts for each in items):
            continue
        if index < 0:
            items.append(_alert_item(alert, snapshot))
        else:
            item = items[index]
            text = f"{item.text} {_capitalise(alert, alert.text)}.".strip()
            items[index] = replace(item, text=text)
    return sort_by_severity(items)


def site_notices(
    snapshot: DashboardSnapshot, site: str, devices: Collection[str]
) -> Sequence[AttentionItem]:
    """Return a site's maintenance notice and the alerts for these devices."""
    items = [_alert_item(e, snapshot) for e in _alerts(snapshot) if _devices(e) & set(devices)]
    return (*_maintenance(snapshot, site), *sort_by_severity(items))


def _maintenance(snapshot: DashboardSnapshot, site: str) -> Iterator[AttentionItem]:
    """Yield a notice if the site is under maintenance."""
    if until := snapshot.maintenance.get(site):
        clock = TimeFormatter(now=snapshot.taken_at, zone=snapshot.extras.zone)
        yield AttentionItem(
            badge="inactive",
            title=f"{site} is under maintenance until {clock.exact_time(until)[:-3]}",
            href="",
            text="The site's alerts are silenced. To end maintenance early:",
            advice=f"`edgectl maintenance {site} --end`",
        )


def _alerts(snapshot: DashboardSnapshot) -> Iterator[AlertRow]:
    down = [each.row for each in snapshot.replicas.values() if each.badge == "down"]
    shown = {f"{row.deployment}/{name}" for row in down for name in (row.workload, row.replica)}
    for alert in snapshot.extras.alerts:
        names = {subject.partition(" at ")[0] for subject in alert.subjects}
        is_shown = alert.kind in OUTAGE_ALERT_KINDS and names <= shown
        if alert.kind not in REDUNDANT_ALERT_KINDS and not is_shown:
            yield alert


def _devices(alert: AlertRow) -> set[str]:
    """Return the names of the devices that an alert affects, such as n1 for "web/web.1 on n1"."""
    if alert.kind in DEPLOYMENT_ALERT_KINDS | HUB_ALERT_KINDS:
        return set()
    return {each.rpartition(" on ")[2] for each in alert.subjects}


def _alert_item(alert: AlertRow, snapshot: DashboardSnapshot) -> AttentionItem:
    title, _, more = alert.text.removesuffix(RESOLVING_SUFFIX).partition(": ")
    if alert.is_resolving:
        return AttentionItem(
            badge="busy",
            title=f"Resolving: {title}",
            href=_href(alert, snapshot),
            at=alert.began_at,
            text="The problem is gone. The alert ends unless it comes back.",
        )
    return AttentionItem(
        badge="down" if alert.kind in {"workload-down", "hub-write-failed"} else "warning",
        title=_capitalise(alert, title),
        href=_href(alert, snapshot),
        at=alert.began_at,
        text=as_sentence(more),
        advice=_format_advice(alert.advice),
    )


def _capitalise(alert: AlertRow, text: str) -> str:
    """Capitalise an alert's text, unless it starts with the name of an affected object."""
    is_name = text.startswith(alert.subjects)
    return text if is_name else as_sentence(text).removesuffix(".")


def _href(alert: AlertRow, snapshot: DashboardSnapshot) -> str:
    """Return the URL of the page of the one object that an alert is about, or ""."""
    if alert.count == 1 and alert.kind in DEPLOYMENT_ALERT_KINDS:
        return f"/deployments/{alert.subjects[0].partition('/')[0]}"
    known = _devices(alert) & snapshot.devices.keys()
    if len(known) == 1:
        return f"/nodes/{known.pop()}"
    return f"/sites/{alert.sites[0]}" if known and len(alert.sites) == 1 else ""


def _format_advice(advice: str) -> str:
    """Put the `edgectl` command at the start of an alert's suggested fix in backticks."""
    if not advice.startswith("edgectl "):
        return as_sentence(advice)
    command, comma, where = advice.partition(", ")
    return f"`{command}`{comma}{where}"


class SuggestedAction(Struct, frozen=True):
    """An action that the dashboard suggests to an operator: its effect and the command to run."""

    name: str
    hint: str
    text: str = ""
    command: str = ""
