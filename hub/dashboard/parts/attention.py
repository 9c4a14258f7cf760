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
    describe_outlook,
    group_by_site,
    is_or_are,
)
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts import verdict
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
    problems = (e for e in snapshot.problems if e.code == "pending" or e.sites - silenced)
    alerts = (e for e in _other_alerts(snapshot) if not e.sites or set(e.sites) - silenced)
    return _build_items(problems, alerts, snapshot)


def deployment_items(snapshot: DashboardSnapshot, name: str) -> tuple[AttentionItem, ...]:
    """Return a deployment's problems, except those that its headline and tables describe."""
    own = (each for each in snapshot.problems if each.subject.deployment == name)
    shown_elsewhere = FAILURE_KINDS | {Kind.REPLICA_PENDING, Kind.ROLLOUT_STOPPED}
    alerts = (e for e in _other_alerts(snapshot) if verdict.is_about_deployment(e, name))
    return _build_items((e for e in own if e.kind not in shown_elsewhere), alerts, snapshot)


def _build_items(
    problems: Iterable[Problem], alerts: Iterable[AlertRow], snapshot: DashboardSnapshot
) -> tuple[AttentionItem, ...]:
    by_state = defaultdict(list)
    failing = []
    unschedulable = []
    others = []
    for problem in problems:
        if problem.kind in SYMPTOM_KINDS:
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
        *_awaiting_approval(
            [*by_state["pending"], *awaited_approvals([*unschedulable, *others], snapshot)]
        ),
    ]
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
            outage = f"{join_truncated(dict.fromkeys(down))} {is_or_are(len(down))} down"
            also = f", {pluralise(moved, 'replica')} moved" if moved else ""
            where = " to neighbours" if moved else ""
            text = f"{describe_outlook(group)}{also}{where}. Check its power and network."
            brief = f"{outage}{also}."
        else:
            moves = (f"{e.name} moved to {e.row.node}" for device in group for e in device.moved)
            covered = join_truncated(moves) or "the device had no replicas to run"
            brief = as_sentence(covered)
            text = brief if site in outage_sites else f"No service is down: {covered}."
            text += " Check its power and network."
        yield AttentionItem(
            badge="down" if down else "warning",
            title=f"{subject} {is_or_are(len(group))} dead",
            href=href,
            at=max(each.since for each in group),
            text=text,
            brief=brief,
            advice=f"If it has failed, run `edgectl node replace {group[0].name}`.",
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


def awaited_approvals(
    problems: Iterable[Problem], snapshot: DashboardSnapshot
) -> list[DeviceSummary]:
    """Return the running, unapproved devices that a copy or a replica with secrets may wait for."""
    sites = set()
    for problem in problems:
        if problem.kind.check == "replication" or _may_lack_secret(problem, snapshot):
            sites |= snapshot.problem_sites(problem)
    running = (each for each in snapshot.unapproved_devices if each.state == "ready")
    return [each for each in running if sites & {each.site, ""}]


def _may_lack_secret(problem: Problem, snapshot: DashboardSnapshot) -> bool:
    if problem.kind is not Kind.REPLICA_UNSCHEDULABLE:
        return False
    deployment = snapshot.rollouts.fleet.ledger.deployments.get(problem.subject.deployment)
    workload = deployment.workloads_by_name.get(problem.subject.workload) if deployment else None
    return bool(workload and workload.all_secrets)


def _awaiting_approval(devices: Sequence[DeviceSummary]) -> Iterator[AttentionItem]:
    if devices:
        sites = join_truncated(site for site, _ in group_by_site(devices))
        subject = devices[0].name if len(devices) == 1 else f"{len(devices)} devices"
        fingerprints = "their fingerprints" if len(devices) > 1 else "its fingerprint"
        yield AttentionItem(
            badge="new",
            title=f"{subject} awaiting approval",
            href="/enrol",
            at=max(each.since for each in devices),
            text=f"At {sites}. Compare {fingerprints}, and approve.",
        )


def site_notices(
    snapshot: DashboardSnapshot, site: str, devices: Collection[str], *, is_site_page: bool = False
) -> Sequence[AttentionItem]:
    """Return the "Needs attention" items for a site's page or a device's page.

    They are the site's maintenance and address notices, and the faults and alerts of ``devices``. A
    site's page also gets the site's other problems. The states of devices are left out, because
    both pages show them elsewhere, as a device's page does those of its replicas.
    """
    own = []
    for problem in snapshot.problems:
        subject = problem.subject
        is_replica = subject.slot and problem.kind.check == "replicas"
        if problem.kind in STATE_KINDS or (is_replica and not is_site_page):
            continue
        is_here = site in snapshot.problem_sites(problem)
        is_for_site = is_here and (is_site_page or problem.kind.check == "address")
        if is_for_site or _device_of(subject, snapshot) in devices:
            own.append(problem)
    items = list(_build_items(own, (), snapshot))
    for alert in _other_alerts(snapshot):
        item = _alert_item(alert, snapshot)
        is_for_site = site in alert.sites and (is_site_page or alert.kind in SENSOR_KINDS)
        if is_for_site or not item.devices.isdisjoint(devices):
            items.append(item)
    return (*_maintenance(snapshot, site), *_sort_by_severity(items))


def _device_of(subject: Subject, snapshot: DashboardSnapshot) -> str:
    """Return the device that a problem is on, even if its subject is a replica or a volume."""
    replica = snapshot.replicas.get(subject.name)
    return subject.node or (replica.row.node if replica else subject.name.partition("@")[2])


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
        is_down = any(map(verdict.is_critical, group))
        if kind is Kind.REPLICA_PENDING:
            is_down = any(_is_shown_as_down(each, snapshot) for each in group)
        unnamed = {each.site for each in subjects if each.site not in each.name}
        place = f" at {join_truncated(sorted(unnamed))}" if unnamed else ""
        yield AttentionItem(
            badge="down" if is_down else BADGE_BY_KIND.get(kind, "warning"),
            title=f"{join_truncated(each.name for each in subjects)}: {kind.title}{place}",
            href=_href(subjects, snapshot),
            at=at,
            text=_format_summary(group[0].summary, subjects),
            advice=_format_advice(group[0].advice),
            devices=frozenset(each.node for each in subjects if each.node and not each.slot),
        )


def _alert_item(alert: AlertRow, snapshot: DashboardSnapshot) -> AttentionItem:
    subjects = [_alert_subject(alert, name, snapshot) for name in alert.subjects]
    item = AttentionItem(
        badge="down" if alert.is_critical else "warning",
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
        deployed = snapshot.rollouts.fleet.ledger.deployments
        is_deleted = all("/" in e.name and e.deployment not in {"", *deployed} for e in subjects)
        outcome = "Deleted" if is_deleted else "Recovered"
        return replace(item, badge="busy", title=f"{outcome}: {item.title}", advice="")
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
