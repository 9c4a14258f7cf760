"""Groups a fleet's problems by device, deployment and rollout for `edgectl status`."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge import health
from edge.api.alerts import RESOLVING_SUFFIX, AlertRow
from edge.api.deployments import RolloutRow
from edge.api.nodes import DOWN_STATES, NodeRow, ReplicaRow
from edge.api.series import SeriesRow
from edge.documents import Deployment
from edge.documents.operator_signed import ALL_SITES, ALL_WORKLOADS
from edge.health import FleetRows, Kind, Problem, leaders
from edge.health.addresses import SiteAddress, format_holders, list_addresses
from edge.health.closed_sites import awaits_opening
from edge.health.deployments import is_stopped
from edge.health.devices import INTENDED_STATES
from edge.health.encryption import describe_lock
from edge.health.recovery import failover_delay, is_original_lost
from edge.health.sites import check_reachability
from edge.model import conditions
from edge.model.status import NO_DIRECT_PATH_PROBLEM
from edge.status import rollout_status
from edge.status.leadership import Leadership, read_leadership
from edge.status.rollout_status import format_health
from edge.tools.ctl.output import tables
from edge.util.text_utils import join_truncated, pluralise, truncate
from edge.util.units import format_duration

SECTION_LINES_MAX = 4
"""The most lines under one heading, so that the whole summary fits a terminal of 24 lines."""
SECTION_LINES_MAX_WITH_PROBLEMS = 3
"""The same limit if the summary has a fifth section, for other problems."""
STALE_KINDS = frozenset({Kind.BROKER_UNREACHABLE, Kind.HUB_RECOVERING, Kind.HUB_WRITE_FAILED})
"""The problems during which the hub's rows may be out of date."""
DEPLOYMENT_KINDS = frozenset({Kind.JOB_FAILED, Kind.NO_MATCHING_DEVICE, Kind.WORKLOAD_NOT_READY})
"""The problems that are listed on their own, and also count for their deployment."""
STATE_BY_KIND = {
    Kind.BROKER_UNREACHABLE: "unreachable",
    Kind.SITE_UNREACHABLE: "unreachable",
    Kind.HUB_RECOVERING: "recovering",
    Kind.REVISION_UNVERIFIED: "unknown",
    Kind.DEPLOYMENT_STOPPING: "stopping",
}


class Item(Struct, frozen=True, kw_only=True):
    """The status of one device, deployment, rollout, alert or other problem."""

    name: str
    state: str
    ok: bool
    detail: str = ""
    may_serve: bool = False
    """For a deployment that is ``down``: whether the hub only cannot confirm that it serves."""
    duplicate_of: str = ""
    """For an alert: as in `AlertRow`."""

    @property
    def displayed_state(self) -> str:
        """Return the state to display: ``unknown`` instead of ``down`` if it may still run."""
        return "unknown" if self.may_serve else self.state


class HeldSite(Struct, frozen=True, kw_only=True):
    """A site that `edgectl rollout hold` keeps on a revision."""

    deployment: str
    site: str
    revision: int
    """The revision whose images and configuration the site keeps."""


class StoppedSite(Struct, frozen=True, kw_only=True):
    """A site that `edgectl stop --site` has stopped; the workload ``*`` stands for all."""

    deployment: str
    site: str
    workloads: tuple[str, ...]


class Overview(Struct, frozen=True, kw_only=True):
    """A fleet's status, as `edgectl status -o json` prints it. Problems come first in each list."""

    fleet: str
    ok: bool
    stale: bool
    """Whether the states of devices and replicas may be out of date."""
    problems: tuple[Item, ...]
    """The problems that no other list covers."""
    devices: tuple[Item, ...]
    deployments: tuple[Item, ...]
    rollouts: tuple[Item, ...]
    alerts: tuple[Item, ...]
    silenced_sites: tuple[str, ...]
    addresses: tuple[SiteAddress, ...]
    series_beyond_limit: int = 0
    """Includes the series whose ``for`` has not passed, which alone leave `ok` true."""
    unverified: tuple[str, ...] = ()
    """The deployments that have a replica with the condition ``unverified``."""
    held_sites: tuple[HeldSite, ...] = ()
    stopped_sites: tuple[StoppedSite, ...] = ()
    leaders: tuple[Leadership, ...] = ()
    next_steps: tuple[str, ...] = ()
    """The remedy for each site that cannot write, or whose LAN is split."""


def summarise(
    rows: FleetRows, alerts: Sequence[AlertRow], series: Sequence[SeriesRow] = ()
) -> Overview:
    """Sort what needs attention into sections. Alerts alone can be delayed or silenced."""
    problems = [each for each in health.find_problems(rows) if each.needs_attention]
    verified = rows.ledger.deployments
    names = {*verified, *(rows.hub_revisions or ())}
    by_device = defaultdict(list)
    by_deployment = defaultdict(list)
    by_rollout = defaultdict(list)
    others = []
    for problem in problems:
        subject = problem.subject
        if problem.kind.check == "devices":
            by_device[subject.node].append(problem)
        elif problem.kind.check == "rollouts":
            by_rollout[subject.deployment].append(problem)
        elif problem.kind.check == "replicas" and subject.deployment in names:
            by_deployment[subject.deployment].append(problem)
        else:
            others.append(problem)
            if problem.kind in DEPLOYMENT_KINDS:
                by_deployment[subject.deployment].append(problem)
    replicas = defaultdict(list)
    for replica in rows.replicas:
        replicas[replica.deployment].append(replica)
    rollouts = (
        _rollout(row, verified.get(row.name), replicas[row.name], by_rollout[row.name])
        for row in rows.rollouts
    )
    has_alert = not all(map(health.is_harmless, alerts))
    by_urgency = sorted(alerts, key=lambda e: (health.is_harmless(e), e.is_resolving, -e.began_at))
    return Overview(
        fleet=rows.ledger.fleet,
        ok=not (problems or has_alert or any(each.state in {"above", "below"} for each in series)),
        stale=any(each.kind in STALE_KINDS for each in problems),
        problems=tuple(map(_other_problem, sorted(others, key=lambda e: e.severity != "error"))),
        devices=_sort(
            _device(row, by_device[name], rows.trusted_now) for name, row in rows.devices.items()
        ),
        deployments=_sort(
            _deployment(rows, name, replicas[name], by_deployment[name]) for name in names
        ),
        rollouts=_sort(filter(None, rollouts)),
        alerts=tuple(map(_alert, by_urgency)),
        silenced_sites=tuple(sorted(rows.ledger.quiet(rows.trusted_now))),
        addresses=tuple(list_addresses(rows)),
        series_beyond_limit=sum(each.limit is not None for each in series),
        unverified=tuple(
            sorted({e.deployment for e in rows.replicas if conditions.unverified_code(e)})
        ),
        held_sites=tuple(_held_sites(rows)),
        stopped_sites=tuple(
            StoppedSite(deployment=name, site=site, workloads=stop.workloads)
            for name, stops in rows.ledger.stops.items()
            for site, stop in stops.items()
            if site != ALL_SITES
        ),
        leaders=tuple(map(read_leadership, leaders.site_groups(rows))),
        next_steps=_next_steps(problems),
    )


def _next_steps(problems: Sequence[Problem]) -> tuple[str, ...]:
    splits = {e.subject.site: e.advice for e in problems if e.code == NO_DIRECT_PATH_PROBLEM}
    outages = (each for each in problems if each.kind is Kind.WORKLOAD_NOT_READY)
    return (
        *(f"site {site}: {advice}" for site, advice in splits.items()),
        *(f"{each.subject.name}: {each.advice}" for each in outages),
    )


def _held_sites(rows: FleetRows) -> Iterator[HeldSite]:
    ordered = rows.ledger.holds
    for name, newest in sorted(rows.ledger.deployments.items()):
        holds = rows.effective.get(name, newest).held_sites | ordered.get(name, {})
        for site, revision in sorted(holds.items()):
            yield HeldSite(deployment=name, site=site, revision=revision)


def format_overview(overview: Overview, columns: int) -> str:
    """Format a fleet's status in at most 25 lines; all but the counts are cut at ``columns``."""
    lines = [f"Fleet {overview.fleet}: {_headline(overview)}"]
    limit = SECTION_LINES_MAX_WITH_PROBLEMS if overview.problems else SECTION_LINES_MAX
    if problems := overview.problems:
        lines.append(f"{'Problems:':13}{len(problems)}; `edgectl doctor` suggests fixes")
        lines += (_shorten(line, columns) for line in _list_items(problems, "doctor", limit))
    troubled_devices = [item for item in overview.devices if not item.ok]
    deployments = [
        replace(e, state="not verified") if e.ok and e.name in overview.unverified else e
        for e in overview.deployments
    ]
    alerts = [item for item in overview.alerts if not item.duplicate_of]
    for title, items, listed, command in (
        ("Devices", overview.devices, troubled_devices, "get nodes"),
        ("Deployments", deployments, deployments, "get deployments"),
        ("Rollouts", overview.rollouts, overview.rollouts, "status -o json"),
        ("Alerts", alerts, alerts, "alerts"),
    ):
        counts = Counter(item.displayed_state for item in items)
        summary = ", ".join(f"{count} {state}" for state, count in counts.items())
        lines.append(f"{title + ':':13}{summary or 'none'}")
        lines += (_shorten(line, columns) for line in _list_items(listed, command, limit))
    if holders := format_holders(overview.addresses):
        lines.append(_shorten(f"{'Addresses:':13}{holders}", columns))
    states = sorted(overview.leaders, key=lambda each: (each.is_ready, not each.lag))
    summaries = (f"{each.workload} at {each.site}: {each.summary}" for each in states)
    if text := join_truncated(summaries, separator="; "):
        lines.append(_shorten(f"{'Leaders:':13}{text}", columns))
    if overview.next_steps:  # not cut, because it contains a command
        lines.append(f"{'Next step:':13}{' '.join(overview.next_steps[0].splitlines())}")
    lines += (_shorten(line, columns) for line in _list_site_exceptions(overview))
    if sites := overview.silenced_sites:
        silenced = f"Alerts are silenced at {pluralise(len(sites), 'site')}: {', '.join(sites)}"
        lines.append(_shorten(silenced, columns))
    return "\n".join(lines)


def _list_site_exceptions(overview: Overview) -> Iterator[str]:
    held = (f"{e.deployment} at {e.site} (revision {e.revision})" for e in overview.held_sites)
    if names := join_truncated(held):
        yield f"{'Held:':13}{names}"
    stopped = (
        f"{each.deployment}{'' if name == ALL_WORKLOADS else f'/{name}'} at {each.site}"
        for each in overview.stopped_sites
        for name in each.workloads
    )
    if names := join_truncated(stopped):
        yield f"{'Stopped:':13}{names}"


def _headline(overview: Overview) -> str:
    parts = [] if overview.ok else [f"needs attention{_alerts_as_cause(overview)}"]
    if overview.stale:
        parts.append("device and replica states are stale")
    elif count := overview.series_beyond_limit:
        parts.append(f"{count} series beyond a limit; see `edgectl metrics`")
    return "; ".join(parts) or "OK"


def _alerts_as_cause(overview: Overview) -> str:
    """Return text such as " because of 2 alerts" for the first line of `edgectl status`.

    Returns "" unless alerts are the fleet's only problem.
    """
    items = (*overview.problems, *overview.devices, *overview.deployments, *overview.rollouts)
    alerts = [each for each in overview.alerts if not (each.ok or each.duplicate_of)]
    if not (alerts and all(each.ok for each in items)):
        return ""
    if all(each.detail.endswith(RESOLVING_SUFFIX) for each in alerts):
        return f" because of {pluralise(len(alerts), 'resolving alert')} (usually for 2 minutes)"
    return f" because of {pluralise(len(alerts), 'alert')}"


def _list_items(items: Sequence[Item], command: str, limit: int) -> Iterator[str]:
    shown = items if len(items) <= limit else items[: limit - 1]
    width = max((len(item.name) for item in shown), default=0)
    for item in shown:
        detail = f": {item.detail}" if item.detail else ""
        yield f"  {item.name:{width}}  {item.displayed_state}{detail}"
    if len(shown) < len(items):
        yield f"  and {len(items) - len(shown)} more; see `edgectl {command}`"


def _shorten(line: str, columns: int) -> str:
    line = " ".join(line.splitlines())
    return truncate(line, columns)


def _sort(items: Iterable[Item]) -> tuple[Item, ...]:
    """Sort problems first, and among them whatever is entirely down."""
    worst = {"down", *DOWN_STATES}
    return tuple(sorted(items, key=lambda item: (item.ok, item.state not in worst, item.name)))


def _other_problem(problem: Problem) -> Item:
    name = problem.subject.name if problem.kind is Kind.SITE_UNREACHABLE else problem.kind.check
    state = STATE_BY_KIND.get(problem.kind, "problem")
    return Item(name=name, state=state, ok=False, detail=problem.summary)


def _alert(row: AlertRow) -> Item:
    """Scripts rely on the state `active`, so only the text shows that an alert is resolving."""
    return Item(
        name=row.kind,
        state="active",
        ok=health.is_harmless(row),
        detail=row.text,
        duplicate_of=row.duplicate_of,
    )


def _device(row: NodeRow, problems: Sequence[Problem], now: float) -> Item:
    if row.sickness:
        state = "degraded" if row.state in {"ready", *INTENDED_STATES} else row.state
        summary = describe_lock(row) if row.is_locked else row.sickness.summary
        detail = f"{summary}; {row.sickness.advice}"
        return Item(name=row.name, state=state, ok=False, detail=detail)
    fault = next((each.summary for each in problems if each.code != row.state), "")
    fault = fault.removeprefix(f"{row.name}: ")
    if row.state not in {"ready", *INTENDED_STATES}:
        detail = row.reason or fault
        if row.state in DOWN_STATES and (age := tables.format_age(row.last_seen, now)):
            detail = "; ".join(filter(None, (f"last seen {age} ago", detail)))
        return Item(name=row.name, state=row.state, ok=not problems, detail=detail)
    return Item(
        name=row.name, state="degraded" if problems else row.state, ok=not problems, detail=fault
    )


def _deployment(
    rows: FleetRows, name: str, replicas: Sequence[ReplicaRow], problems: Sequence[Problem]
) -> Item:
    signed = rows.ledger.deployments.get(name)
    for problem in problems:
        if state := STATE_BY_KIND.get(problem.kind):
            return Item(name=name, state=state, ok=False, detail=problem.summary)
    stopped = {row.slot for row in replicas if row.wanted and conditions.is_stopped(row)}
    wanted = {row.slot for row in replicas if row.wanted or not row.node} - stopped
    wanted -= {row.slot for row in replicas if conditions.awaits_turn(row)}
    closed = {e.slot for e in replicas if not e.healthy and awaits_opening(e, rows)} & wanted
    closed -= {row.slot for row in replicas if row.healthy}
    is_idle = stopped and not (wanted or problems) and ALL_SITES in rows.ledger.stops.get(name, {})
    if is_idle or (signed and is_stopped(signed)):
        return Item(name=name, state="stopped", ok=True)
    wanted -= closed
    if closed and not (wanted or problems):
        return Item(name=name, state="closed", ok=True, detail="its sites are closed")
    healthy = wanted - {row.slot for each in problems for row in each.replicas if row.wanted}
    unready = {row.slot for row in replicas if conditions.find(row, conditions.NOT_READY)} & wanted
    healthy -= unready
    unmatched = sum(each.kind is Kind.NO_MATCHING_DEVICE for each in problems)
    unverified = healthy & {row.slot for row in replicas if conditions.unverified_code(row)}
    detail = format_health(len(healthy - unverified), len(unverified), len(wanted) + unmatched)
    if stopped:
        detail += f", {len(stopped)} stopped"
    if closed:
        detail += f", {len(closed)} at closed sites"
    if unready and not problems:  # a standby catches up, or the first leader starts
        detail += f"; not ready: {join_truncated(sorted(unready))}"
        serves = not any(
            conditions.find(e, conditions.NOT_READY, conditions.NO_SERVICE) for e in replicas
        )
        return Item(name=name, state="degraded", ok=serves, detail=detail)
    if not problems:
        return Item(name=name, state="healthy", ok=True, detail=detail)
    detail += f"; {_describe_cause(rows, problems).removeprefix(f'{name}/')}"
    return _troubled_deployment(rows, name, replicas, healthy, detail)


def _troubled_deployment(
    rows: FleetRows, name: str, replicas: Sequence[ReplicaRow], healthy: set[str], detail: str
) -> Item:
    if any(row.job is None for row in replicas):
        healthy -= {row.slot for row in replicas if row.state == "done"}  # jobs serve nobody
    if healthy:
        return Item(name=name, state="degraded", ok=False, detail=detail)
    services = (row for row in replicas if row.wanted and row.state != "done")
    may_serve = any(rows.may_be_running(e) and not is_original_lost(rows, e) for e in services)
    return Item(name=name, state="down", ok=False, detail=detail, may_serve=may_serve)


def _describe_cause(rows: FleetRows, problems: Sequence[Problem]) -> str:
    """Describe a deployment's first problem, preferring one at a site that is reachable."""
    offline = {each.subject.site for each in check_reachability(rows)}
    problem = next((each for each in problems if not each.sites <= offline), None)
    if problem is None:
        sites = sorted({site for each in problems for site in each.sites})
        return f"no contact with site {join_truncated(sites)}"
    affected = (row for each in problems if each.sites == problem.sites for row in each.replicas)
    for row in sorted(affected, key=lambda each: each.job is not None):  # services first
        if delay := failover_delay(rows, row):
            due = f"a failover is due within about {format_duration(delay)} of its loss"
            return f"{row.replica} was on {row.node}; {due}; {row.reason}"
    return problem.summary


def _rollout(
    row: RolloutRow,
    signed: Deployment | None,
    replicas: Sequence[ReplicaRow],
    problems: Sequence[Problem],
) -> Item | None:
    """Return a rollout's status, or None if it has succeeded."""
    if problems:
        state = {"done": "incomplete", "going-back": "rolling back"}.get(row.phase, row.phase)
        return Item(name=row.name, state=state, ok=False, detail=problems[0].summary)
    waits = rollout_status.describe_switches(row.switches)
    detail = "; ".join((f"revision {row.version}", *waits))
    if row.phase in {"idle", "done"} and row.switches:
        return Item(name=row.name, state="rolling", ok=True, detail=detail)
    if row.phase in {"idle", "done"}:  # also the phase while all replicas update at once
        if signed and (jobs := rollout_status.failed_run_once_jobs(signed, replicas)):
            detail += f"; {jobs[0].replica}: {jobs[0].reason}"
            return Item(name=row.name, state="failed", ok=False, detail=detail)
        outdated = [each for each in replicas if each.wanted and each.revision != each.wanted]
        detail += f", {pluralise(len(outdated), 'replica')} to update"
        online = (each for each in outdated if each.state != "unknown")
        detail += next((f"; {each.replica}: {each.reason}" for each in online if each.reason), "")
        return Item(name=row.name, state="rolling", ok=True, detail=detail) if outdated else None
    if row.wave:
        detail += f", wave {row.wave}/{row.waves}"
    if row.reason:
        detail += f"; {row.reason}"
    return Item(name=row.name, state=row.phase, ok=True, detail=detail)
