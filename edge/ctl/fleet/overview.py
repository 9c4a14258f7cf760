"""Summarises a fleet for `edgectl status`: counts first, then the problems."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge import health_rules, rollout_status
from edge.api.alerts import RESOLVING_SUFFIX, AlertRow
from edge.api.deployments import DeploymentRow, RolloutRow
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.output import tables
from edge.ctl.output.findings import Finding
from edge.documents import Deployment
from edge.text_utils import join_truncated, pluralise

SECTION_LINES_MAX = 4
"""The most lines under one heading, so that the whole summary fits a terminal of 24 lines."""
SECTION_LINES_MAX_WITH_PROBLEMS = 3
"""The same limit if the summary has a fifth section, for the problems that `doctor` finds."""
IGNORED_FINDING_SUBJECTS = frozenset({"devices", "replicas", "rollouts", "key"})
"""These have their own sections, except for the key, which concerns only this machine."""
NORMAL_DEVICE_STATES = frozenset({"ready", "cordoned", "drained"})
UNREACHABLE_DEVICE_STATES = frozenset({"dead", "offline"})
FINISHED_ROLLOUT_PHASES = frozenset({"idle", "done"})
NORMAL_ROLLOUT_PHASES = frozenset({"rolling", "waiting"})
"""The phases in which a rollout continues without an operator."""


class Item(Struct, frozen=True, kw_only=True):
    """The status of one device, deployment, rollout, alert or other problem."""

    name: str
    state: str
    ok: bool
    detail: str = ""


class Overview(Struct, frozen=True, kw_only=True):
    """A fleet's status, as `edgectl status -o json` prints it. Problems come first in each list."""

    fleet: str
    ok: bool
    stale: bool
    """Whether the states of devices and replicas may be out of date."""
    problems: tuple[Item, ...]
    """The problems that `edgectl doctor` finds and that no other list covers."""
    devices: tuple[Item, ...]
    deployments: tuple[Item, ...]
    rollouts: tuple[Item, ...]
    alerts: tuple[Item, ...]
    silenced_sites: tuple[str, ...]


class FleetSnapshot(Struct, frozen=True, kw_only=True):
    """What the hub reports about a fleet, and the verified deployments."""

    fleet: str
    verified: Mapping[str, Deployment] = {}
    nodes: Sequence[NodeRow] = ()
    deployments: Sequence[DeploymentRow] = ()
    replicas: Sequence[ReplicaRow] = ()
    rollouts: Sequence[RolloutRow] = ()
    alerts: Sequence[AlertRow] = ()
    silenced_sites: Sequence[str] = ()
    findings: Sequence[Finding] = ()
    """The results of the checks of `edgectl doctor`."""
    is_hub_recovering: bool = False


def summarise(snapshot: FleetSnapshot) -> Overview:
    """Decide what needs attention. Alerts are not enough: they can be delayed or silenced."""
    replicas: defaultdict[str, list[ReplicaRow]] = defaultdict(list)
    for replica in snapshot.replicas:
        replicas[replica.deployment].append(replica)
    rows = {row.name: row for row in snapshot.deployments}
    devices = _sort(_device(row) for row in snapshot.nodes if row.state != "revoked")
    deployments = _sort(
        _deployment(name, snapshot.verified.get(name), rows.get(name), replicas[name])
        for name in {*rows, *snapshot.verified}
    )
    items = (
        _rollout(e, snapshot.verified.get(e.name), replicas[e.name]) for e in snapshot.rollouts
    )
    rollouts = _sort(filter(None, items))
    alerts = tuple(
        Item(
            name=row.kind,
            state="resolving" if row.is_resolving else "active",
            ok=False,
            detail=row.text.removesuffix(RESOLVING_SUFFIX),
        )
        for row in sorted(snapshot.alerts, key=lambda row: (row.is_resolving, -row.began_at))
    )
    problems = tuple(_problems(snapshot))
    return Overview(
        fleet=snapshot.fleet,
        ok=all(item.ok for item in (*problems, *devices, *deployments, *rollouts, *alerts)),
        stale=any(item.name in {"broker", "hub"} for item in problems),
        problems=problems,
        devices=devices,
        deployments=deployments,
        rollouts=rollouts,
        alerts=alerts,
        silenced_sites=tuple(sorted(snapshot.silenced_sites)),
    )


def format_overview(overview: Overview, columns: int) -> str:
    """Format a fleet's status in at most 22 lines; all but the counts are cut at ``columns``."""
    lines = [f"Fleet {overview.fleet}: {'OK' if overview.ok else 'needs attention'}"]
    if overview.stale:
        lines[0] += "; device and replica states are stale"
    limit = SECTION_LINES_MAX_WITH_PROBLEMS if overview.problems else SECTION_LINES_MAX
    if problems := overview.problems:
        lines.append(f"{'Problems:':13}{len(problems)}; `edgectl doctor` suggests fixes")
        lines += (_shorten(line, columns) for line in _list_items(problems, "doctor", limit))
    troubled_devices = [item for item in overview.devices if not item.ok]
    for title, items, listed, command in (
        ("Devices", overview.devices, troubled_devices, "get nodes"),
        ("Deployments", overview.deployments, overview.deployments, "get deployments"),
        ("Rollouts", overview.rollouts, overview.rollouts, "status -o json"),
        ("Alerts", overview.alerts, overview.alerts, "alerts"),
    ):
        counts = Counter(item.state for item in items)
        summary = ", ".join(f"{count} {state}" for state, count in counts.items())
        lines.append(f"{title + ':':13}{summary or 'none'}")
        lines += (_shorten(line, columns) for line in _list_items(listed, command, limit))
    if sites := overview.silenced_sites:
        silenced = f"Alerts are silenced at {pluralise(len(sites), 'site')}: {', '.join(sites)}"
        lines.append(_shorten(silenced, columns))
    return "\n".join(lines)


def _list_items(items: Sequence[Item], command: str, limit: int) -> Iterator[str]:
    shown = items if len(items) <= limit else items[: limit - 1]
    width = max((len(item.name) for item in shown), default=0)
    for item in shown:
        yield f"  {item.name:{width}}  {item.state}{': ' if item.detail else ''}{item.detail}"
    if len(shown) < len(items):
        yield f"  and {len(items) - len(shown)} more; see `edgectl {command}`"


def _shorten(line: str, columns: int) -> str:
    line = " ".join(line.splitlines())
    return line if len(line) <= columns else f"{line[: columns - 1]}…"


def _sort(items: Iterable[Item]) -> tuple[Item, ...]:
    """Sort problems first, and among them whatever is entirely down."""
    worst = {"down", *UNREACHABLE_DEVICE_STATES}
    return tuple(sorted(items, key=lambda item: (item.ok, item.state not in worst, item.name)))


def _problems(snapshot: FleetSnapshot) -> Iterator[Item]:
    if snapshot.is_hub_recovering:  # only a warning in `doctor`, but nothing is scheduled meanwhile
        detail = "paused until it has recovered its data from the devices"
        yield Item(name="hub", state="recovering", ok=False, detail=detail)
    for finding in snapshot.findings:
        if finding.level == "problem" and finding.subject not in IGNORED_FINDING_SUBJECTS:
            state = "unreachable" if finding.subject == "broker" else "problem"
            yield Item(name=finding.subject, state=state, ok=False, detail=finding.text)
    for site in health_rules.unreachable_sites((row.site, row.state) for row in snapshot.nodes):
        detail = "power or uplink; its replicas may be down"
        yield Item(name=f"site {site}", state="unreachable", ok=False, detail=detail)


def _device(row: NodeRow) -> Item:
    reported = next((each.summary for each in row.problems if not each.is_limitation), "")
    fault = row.alarm or row.trouble or reported or tables.disk_warning(row)
    if row.firewall and not fault:
        fault = f"{row.firewall} blocks its containers"
    if row.state not in NORMAL_DEVICE_STATES:
        return Item(name=row.name, state=row.state, ok=False, detail=row.reason or fault)
    return Item(name=row.name, state="degraded" if fault else row.state, ok=not fault, detail=fault)


def _deployment(
    name: str, signed: Deployment | None, row: DeploymentRow | None, replicas: Sequence[ReplicaRow]
) -> Item:
    if signed is None or row is None or row.version != signed.version:
        detail = "the hub's revision is not the newest verified one; run `edgectl doctor`"
        return Item(name=name, state="unknown", ok=False, detail=detail)
    if not any(each.replicas or each.every or each.scale for each in signed.workloads):
        if not replicas:
            return Item(name=name, state="stopped", ok=True)
        # A stuck rollout or an offline device can keep a replica running indefinitely.
        nodes = join_truncated(sorted({each.node for each in replicas if each.node}))
        left = f"{pluralise(len(replicas), 'replica')} left{f' on {nodes}' if nodes else ''}"
        return Item(name=name, state="stopping", ok=False, detail=left)
    # The hub's own count covers only the newest revision, and also replicas that have moved away.
    wanted = [each for each in replicas if each.wanted or not each.node]
    healthy = {each.slot for each in wanted if each.healthy and not _has_failed_run(each)}
    unhealthy = [each for each in wanted if each.slot not in healthy]
    total = len(healthy) + max(len({each.slot for each in unhealthy}), row.unplaced)
    detail = f"{len(healthy)}/{total} replicas healthy"
    if unhealthy:
        first = unhealthy[0]
        reason = "its last run failed" if _has_failed_run(first) else first.reason or first.state
        detail += f"; {first.replica}: {reason}"
    needs_replicas = any(each.replicas for each in signed.workloads)
    if len(healthy) == total and (total or not needs_replicas):
        return Item(name=name, state="healthy", ok=True, detail=detail)
    return Item(name=name, state="degraded" if healthy else "down", ok=False, detail=detail)


def _has_failed_run(replica: ReplicaRow) -> bool:
    return replica.job is not None and replica.job.outcome == "failed"


def _rollout(
    row: RolloutRow, signed: Deployment | None, replicas: Sequence[ReplicaRow]
) -> Item | None:
    """Return a rollout's status, or None if it has succeeded."""
    detail = f"revision {row.version}"
    if row.stranded and row.phase == "done":
        detail += f" is blocked on {join_truncated(row.stranded)}"
        return Item(name=row.name, state="incomplete", ok=False, detail=detail)
    if row.phase in FINISHED_ROLLOUT_PHASES:  # also the phase while all replicas update at once
        failed = join_truncated(sorted({each.node for each in row.units if each.bad}))
        if failed and row.phase == "done":
            detail += f" failed on {failed}"
            return Item(name=row.name, state="incomplete", ok=False, detail=detail)
        if signed and (jobs := rollout_status.failed_run_once_jobs(signed, replicas)):
            detail += f"; {jobs[0].replica}: {jobs[0].reason}"
            return Item(name=row.name, state="failed", ok=False, detail=detail)
        outdated = sum(1 for each in replicas if each.wanted and each.revision != each.wanted)
        detail += f", {pluralise(outdated, 'replica')} to update"
        return Item(name=row.name, state="rolling", ok=True, detail=detail) if outdated else None
    if row.wave:
        detail += f", wave {row.wave}/{row.waves}"
    if remaining := row.nodes_not_rolled_back:
        detail += f", still on {join_truncated(remaining)}"
    if row.reason:
        detail += f"; {row.reason}"
    state = "rolling back" if row.phase == "going-back" else row.phase
    return Item(name=row.name, state=state, ok=row.phase in NORMAL_ROLLOUT_PHASES, detail=detail)
