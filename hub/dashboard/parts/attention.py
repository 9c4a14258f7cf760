"""The dashboard's "Needs attention" list: the problems of `edge.health`, in groups.

It lists causes, not symptoms, worst first: outages, then device failures without an outage, then
offline and unapproved devices. An offline site is one item, not one per device. Anything else about
a device that is listed joins that item. Sites under maintenance are left out.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge import health
from edge.api.alerts import AlertRow
from edge.api.nodes import ReplicaRow
from edge.health import Kind, Problem, Subject
from edge.health.problems import HUB_ALERTS, deployment_subject
from edge.health.replicas import FAILURE_KINDS
from edge.util.text_utils import join_truncated, pluralise
from hub.alerts.lifecycle import SENSOR_KINDS
from hub.dashboard.model.badges import DEVICE_BADGES, WORST_FIRST, Badge
from hub.dashboard.model.devices import (
    DeviceSummary,
    as_sentence,
    describe_exits,
    group_by_site,
    is_or_are,
)
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.times import TimeFormatter

SITE_OUTAGE_WINDOW = 2.0
"""Seconds within which a site's devices count as having gone offline together."""
DEVICE_OFFLINE_TEXT = "The device is unreachable. Check its power and network."
STATE_KINDS = frozenset(
    {
        Kind.DEVICE_UNAVAILABLE,
        Kind.DEVICE_DISCONNECTED,
        Kind.DEVICE_DEAD,
        Kind.DEVICE_OFFLINE,
        Kind.DEVICE_REBOOTING,
    }
)
OUTAGE_KINDS = frozenset({Kind.WORKLOAD_DOWN, Kind.WORKLOAD_STARTING})
SYMPTOM_KINDS = OUTAGE_KINDS | {Kind.SITE_UNREACHABLE, Kind.REPLICA_UNREACHABLE}
"""Problems that follow from those of single devices or replicas, which are listed instead."""
SENSOR_TITLES = {"metric-limit": "Readings out of range", "metric-missing": "Readings missing"}
BADGE_BY_KIND: dict[Kind, Badge] = {
    Kind.NO_MATCHING_DEVICE: "down",
    Kind.WORKLOAD_NOT_READY: "down",
    Kind.ADDRESS_DOWN: "down",
    Kind.ADDRESS_CONFLICT: "down",
    Kind.AWAITING_PROMOTION: "new",
    Kind.ROLLOUT_STOPPED: "inactive",
    Kind.SWITCH_BLOCKED: "down",
    Kind.DEPLOYMENT_STOPPING: "busy",
    Kind.REPLICA_PENDING: "busy",
}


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


def list_items(snapshot: DashboardSnapshot) -> tuple[AttentionItem, ...]:
    """Return the fleet's problems and other alerts, except at sites under maintenance."""
    silenced = snapshot.maintenance.keys()
    by_state = defaultdict(list)
    failing = []
    unschedulable = []
    others = []
    for problem in snapshot.problems:
        is_pending = problem.kind in STATE_KINDS and problem.code == "pending"
        if problem.kind in SYMPTOM_KINDS or (problem.sites <= silenced and not is_pending):
            continue
        if problem.kind in STATE_KINDS and problem.code != "leaving":
            state = "isolated" if DEVICE_BADGES[problem.code] == "isolated" else problem.code
            by_state[state].append(snapshot.devices[problem.subject.node])
        elif problem.kind in FAILURE_KINDS:
            failing.append(problem)
        elif problem.kind is Kind.REPLICA_UNSCHEDULABLE:
            if problem.subject.slot in snapshot.replicas:  # else its device awaits approval
                unschedulable.append(problem)
        elif not (problem.kind is Kind.JOB_FAILED and _is_shown_as_down(problem, snapshot)):
            others.append(problem)
    items = [
        *_dead(by_state["dead"], snapshot.problems),
        *_failing(failing, snapshot),
        *_unschedulable(unschedulable),
        *_offline(by_state["offline"], snapshot.devices.values()),
        *_isolated(by_state["isolated"]),
        *_awaiting_approval([*by_state["pending"], *_unapproved_standbys(others, snapshot)]),
    ]
    alerts = (e for e in _other_alerts(snapshot) if not e.sites or set(e.sites) - silenced)
    for item in (*_group(others, snapshot), *(_alert_item(each, snapshot) for each in alerts)):
        _add_item(items, item)
    return _sort_by_severity(items)


def _add_item(items: list[AttentionItem], new: AttentionItem) -> None:
    """Append an item, or add its text to one that already lists all of its devices."""
    for index, item in enumerate(items):
        if new.devices and new.devices <= item.devices:
            text = f"{item.text} {new.text}"
            items[index] = replace(item, text=text, advice=item.advice or new.advice)
            return
    items.append(new)


def _is_shown_as_down(problem: Problem, snapshot: DashboardSnapshot) -> bool:
    replicas = (snapshot.replicas.get(row.slot) for row in problem.replicas)
    return any(each and each.badge == "down" for each in replicas)


def _other_alerts(snapshot: DashboardSnapshot) -> list[AlertRow]:
    """Return the alerts to list. An outage with pending replicas turns red only with its alert."""
    shown = (
        e for e in snapshot.problems if e.kind not in OUTAGE_KINDS or _is_shown_as_down(e, snapshot)
    )
    return health.other_alerts(snapshot.extras.alerts, shown)


def _sort_by_severity(items: Iterable[AttentionItem]) -> tuple[AttentionItem, ...]:
    """Sort the "Needs attention" items by severity, then newest first."""
    return tuple(sorted(items, key=lambda e: (WORST_FIRST.index(e.badge), -e.at, e.title)))


def _names(devices: Iterable[DeviceSummary]) -> frozenset[str]:
    return frozenset(each.name for each in devices)


def _subject_and_link(site: str, group: Sequence[DeviceSummary]) -> tuple[str, str]:
    """Return a display name and URL: a single device's own, or for several devices their site's."""
    if len(group) == 1:
        return group[0].name, f"/nodes/{group[0].name}"
    return f"{len(group)} devices of {site}", f"/sites/{site}"


def _dead(dead: Iterable[DeviceSummary], problems: Iterable[Problem]) -> Iterator[AttentionItem]:
    outage_sites = {site for each in problems if each.kind in OUTAGE_KINDS for site in each.sites}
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
            brief = as_sentence(covered)
            text = brief if site in outage_sites else f"No service is down: {covered}."
        yield AttentionItem(
            badge="down" if down else "warning",
            title=f"{subject} {is_or_are(len(group))} dead",
            href=href,
            at=max(each.since for each in group),
            text=text,
            brief=brief,
            devices=_names(group),
        )


def _by_workload(problems: Iterable[Problem]) -> list[tuple[str, list[ReplicaRow]]]:
    replicas: dict[str, list[ReplicaRow]] = defaultdict(list)
    for problem in problems:
        replicas[f"{problem.subject.deployment}/{problem.subject.workload}"] += problem.replicas
    return sorted(replicas.items())


def _failing(problems: Iterable[Problem], snapshot: DashboardSnapshot) -> Iterator[AttentionItem]:
    for workload, rows in _by_workload(problems):
        row = max(rows, key=lambda each: each.restarts)
        is_one_site = all(each.site == row.site for each in rows)
        place = f"in {row.site}" if is_one_site else f"on {len(rows)} devices"
        ended = "failed" if row.job else describe_exits(row)
        why = f"{'. Status' if row.job else ''}: {row.reason}" if row.reason else ""
        device = snapshot.devices[row.node].short_name if is_one_site else row.node
        yield AttentionItem(
            badge="down",
            title=f"{workload} is failing {place}",
            href=f"/nodes/{row.node}" if len(rows) == 1 else f"/deployments/{row.deployment}",
            at=max(each.since for each in rows),
            text=f"On {device} it {ended}{why}.",
            brief=f"It {ended} on {device}.",
            devices=frozenset(each.node for each in rows),
        )


def _unschedulable(problems: Iterable[Problem]) -> Iterator[AttentionItem]:
    for workload, rows in _by_workload(problems):
        yield AttentionItem(
            badge="down",
            title=f"{workload}: {pluralise(len(rows), 'replica')} cannot be scheduled",
            href=f"/deployments/{rows[0].deployment}",
            text=rows[0].reason or "No device can run this workload.",
            brief="No device can run this workload.",
        )


def _offline(
    offline: Iterable[DeviceSummary], devices: Iterable[DeviceSummary]
) -> Iterator[AttentionItem]:
    sizes = Counter(each.site for each in devices if each.state != "revoked")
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


def _isolated(isolated: Iterable[DeviceSummary]) -> Iterator[AttentionItem]:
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


def _unapproved_standbys(
    problems: Iterable[Problem], snapshot: DashboardSnapshot
) -> list[DeviceSummary]:
    """Return the running, unapproved devices at sites that lack a copy. Others may need none."""
    sites = {each.subject.site for each in problems if each.kind.check == "replication"}
    return [e for e in snapshot.unapproved_devices if e.site in sites and e.state == "ready"]


def _awaiting_approval(devices: Sequence[DeviceSummary]) -> Iterator[AttentionItem]:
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


def site_notices(
    snapshot: DashboardSnapshot, site: str, devices: Collection[str], *, is_site_page: bool = False
) -> Sequence[AttentionItem]:
    """Return the "Needs attention" items for a site's page or a device's page.

    They are the site's maintenance and address notices, and the faults and alerts of ``devices``. A
    site's page also gets the site's other problems. The states of devices and replicas are left
    out, because both pages show them elsewhere.
    """
    shown_elsewhere = STATE_KINDS | SYMPTOM_KINDS
    own = []
    for problem in snapshot.problems:
        subject = problem.subject
        if problem.kind in shown_elsewhere or (subject.slot and problem.kind.check == "replicas"):
            continue
        is_for_site = subject.site == site and (is_site_page or problem.kind.check == "address")
        if is_for_site or _device_of(subject, snapshot) in devices:
            own.append(problem)
    items = list(_group(own, snapshot))
    for alert in _other_alerts(snapshot):
        item = _alert_item(alert, snapshot)
        is_own_sensor = alert.kind in SENSOR_KINDS and site in alert.sites
        if is_own_sensor or not item.devices.isdisjoint(devices):
            items.append(item)
    return (*_maintenance(snapshot, site), *_sort_by_severity(items))


def _device_of(subject: Subject, snapshot: DashboardSnapshot) -> str:
    """Return the device that a problem is on, even if its subject is a replica or a volume."""
    replica = snapshot.replicas.get(subject.name)
    return subject.node or (replica.row.node if replica else subject.name.partition("@")[2])


def qualify_headline(title: str, items: Iterable[AttentionItem]) -> str:
    """Append "but needs attention" to a headline such as "lab is up." if problems are listed."""
    if any(each.badge in {"down", "warning"} for each in items):
        return f"{title.removesuffix('.')}, but needs attention."
    return title


def _maintenance(snapshot: DashboardSnapshot, site: str) -> Iterator[AttentionItem]:
    """Yield a notice if the site is under maintenance."""
    if until := snapshot.maintenance.get(site):
        clock = TimeFormatter(now=snapshot.taken_at, zone=snapshot.extras.zone)
        yield AttentionItem(
            badge="inactive",
            title=f"{site} is under maintenance until {clock.minute_time(until)}",
            href="",
            text="The site's alerts are silenced. To end maintenance early:",
            advice=f"`edgectl maintenance {site} --end`",
        )


def _group(problems: Iterable[Problem], snapshot: DashboardSnapshot) -> Iterator[AttentionItem]:
    """Yield one item for the problems of a kind in a deployment, with the first one's details."""
    began = {(e.kind, name): e.began_at for e in snapshot.extras.alerts for name in e.subjects}
    groups = defaultdict(list)
    for problem in problems:
        groups[problem.kind, problem.code, problem.subject.deployment].append(problem)
    for (kind, _, deployment), group in groups.items():
        subjects = [each.subject for each in group]
        at = began.get((kind.alert or "", subjects[0].name), 0.0)
        if kind.check == "rollouts" and (rollout := snapshot.rollouts.rollouts.get(deployment)):
            at = rollout.step.memory.since
        is_down = kind is Kind.REPLICA_PENDING and any(
            _is_shown_as_down(e, snapshot) for e in group
        )
        yield AttentionItem(
            badge="down" if is_down else BADGE_BY_KIND.get(kind, "warning"),
            title=f"{join_truncated(each.name for each in subjects)}: {kind.title}",
            href=_href(subjects, snapshot),
            at=at,
            text=_format_summary(group[0].summary, subjects),
            advice=_format_advice(group[0].advice),
            devices=frozenset(each.node for each in subjects if each.node and not each.slot),
        )


def _alert_item(alert: AlertRow, snapshot: DashboardSnapshot) -> AttentionItem:
    subjects = [_alert_subject(alert, name, snapshot) for name in alert.subjects]
    item = AttentionItem(
        badge="down" if alert.kind in {"workload-down", "hub-write-failed"} else "warning",
        title=f"{join_truncated(alert.subjects)}: {alert.kind.replace('-', ' ')}",
        href=_href(subjects, snapshot),
        at=alert.began_at,
        text=_format_summary(alert.text, subjects),
        advice=_format_advice(alert.advice),
        devices=frozenset(each.node for each in subjects if each.node),
    )
    if title := SENSOR_TITLES.get(alert.kind):
        place = f" at {join_truncated(alert.sites)}" if alert.sites else ""
        item = replace(item, title=title + place, text=f"{alert.text}.")
    if alert.is_resolving:
        return replace(item, badge="busy", title=f"Recovered: {item.title}", advice="")
    return item


def _alert_subject(alert: AlertRow, name: str, snapshot: DashboardSnapshot) -> Subject:
    """Look up the device or deployment in a stored subject, such as "web/web.1 on n1"."""
    device = snapshot.devices.get(name.rpartition(" on ")[2])
    if device and alert.sites:  # the hub or a deployment may have a device's name, but no site
        return Subject(name, site=device.site, node=device.name)
    return Subject(name) if alert.kind in HUB_ALERTS else deployment_subject(name)


def _href(subjects: Sequence[Subject], snapshot: DashboardSnapshot) -> str:
    """Return the URL of the page that all subjects belong to, or ""."""
    deployments = {each.deployment for each in subjects}
    nodes = {each.node for each in subjects}
    sites = {each.site for each in subjects}
    if len(deployments) == 1 and deployments <= snapshot.rollouts.fleet.ledger.deployments.keys():
        return f"/deployments/{deployments.pop()}"
    if len(nodes) == 1 and all(nodes):
        return f"/nodes/{nodes.pop()}"
    return f"/sites/{sites.pop()}" if len(sites) == 1 and all(sites) else ""


def _format_summary(summary: str, subjects: Iterable[Subject]) -> str:
    """Format a summary as a sentence, without capitalising a name."""
    is_name = summary.startswith(tuple(each.name for each in subjects))
    return f"{summary.removesuffix('.')}." if is_name else as_sentence(summary)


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
