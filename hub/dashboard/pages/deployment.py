"""The deployment page: rollout waves, changes, revisions and operator commands."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.deployments import RolloutRow, UnitRow
from edge.documents import Deployment
from edge.model import conditions
from edge.names import replica_of
from edge.status.leadership import Leadership, group_by_site, read_leadership
from edge.status.rollout_status import (
    MAX_SITES_IN_DETAIL,
    count_updated,
)
from hub.api import rollout_rows
from hub.dashboard.model import jobs
from hub.dashboard.model.badges import WORST_FIRST, Badge
from hub.dashboard.model.jobs import JobOnDevice, JobSummary
from hub.dashboard.model.replicas import ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages.filters import PAGE_SIZE
from hub.dashboard.parts import (
    attention,
    differences,
    ports,
    revision_list,
    rollout_headline,
    waves,
)
from hub.dashboard.parts.attention import AttentionItem, SuggestedAction
from hub.dashboard.parts.differences import DiffRow
from hub.dashboard.parts.ports import PortLink
from hub.dashboard.parts.revision_list import RevisionEntry
from hub.dashboard.parts.rollout_headline import failed_nodes, replicas_verb
from hub.dashboard.parts.times import TimeFormatter, format_duration
from hub.dashboard.parts.waves import RolloutWaveProgress
from hub.fleet import replication

REPLICAS_SHOWN_MAX = 20
"""The length of the replica table. If there are more, the least healthy are shown."""
ACTIVE_ROLLOUT_PHASES = frozenset({"rolling", "waiting", "paused", "promotable"})
FINISHED_ROLLOUT_PHASES = frozenset({"done", "failed", "aborted", "idle"})


class PendingReplica(Struct, frozen=True, kw_only=True):
    """A replica that has not yet passed the rollout's health checks, or is down."""

    slot: str
    node: str
    badge: Badge
    state: str
    text: str
    site: str = ""
    more_at_site: int = 0
    """The number of the site's other pending replicas, if this one stands for them."""


class VolumeCopy(Struct, frozen=True, kw_only=True):
    """A standby's copy of a replica's volumes; ``standby`` is "" if the replica has none."""

    replica: str
    node: str
    standby: str
    age: str
    badge: Badge
    state: str
    problem: str


class DeploymentPage(Struct, frozen=True, kw_only=True):
    """The data of the deployment page."""

    row: RolloutRow
    title: str
    text: str
    tab: str
    attention: Sequence[AttentionItem]
    is_stopped: bool
    waves: Sequence[RolloutWaveProgress]
    limits: Sequence[tuple[str, str]]
    workflows: Sequence[Sequence[JobSummary]]
    jobs: Sequence[tuple[JobSummary, JobOnDevice]]
    more_jobs: int
    pending: Sequence[PendingReplica]
    more_pending: int
    replicas: Sequence[tuple[ReplicaSummary, Sequence[PortLink]]]
    more_replicas: int
    copies: Sequence[VolumeCopy]
    more_copies: int
    leaders: Sequence[Leadership]
    more_leaders: int
    differences: Sequence[DiffRow]
    steps: Sequence[SuggestedAction]
    machines: Sequence[str]
    with_backups: Collection[str]
    """The workloads that have backups or restore points."""
    revisions: Sequence[RevisionEntry]

    @property
    def is_in_progress(self) -> bool:
        return bool(self.waves) and self.row.phase not in FINISHED_ROLLOUT_PHASES


def build_page(
    snapshot: DashboardSnapshot, name: str, clock: TimeFormatter
) -> DeploymentPage | None:
    """Build a deployment's page, or return None if it does not exist."""
    row = rollout_rows.build_rollout_status(snapshot.rollouts, name)
    if row is None:
        return None
    fleet = snapshot.rollouts.fleet
    newest = fleet.ledger.deployments[name]
    history = fleet.cache.history
    limits = newest.rollout or rollout_rows.ALL_AT_ONCE_ROLLOUT
    summary = next(each for each in snapshot.deployments if each.name == name)
    is_staged = bool(newest.fallback and (newest.rollout or row.phase != "done"))
    revisions = rollout_rows.list_deployment_revisions(history, name)
    older = (each.version for each in revisions if each.version < newest.version)
    before = newest.fallback or max(older, default=0)
    replicas = [e for e in snapshot.replicas.values() if e.row.deployment == name]
    pending = sorted(_list_pending(row, replicas), key=lambda e: WORST_FIRST.index(e.badge))
    pending = _worst_of_each_site(pending)
    own_jobs = [each for each in snapshot.jobs if each.deployment == name]
    placed = [(job, place) for job in own_jobs for place in job.places]
    if len(placed) > PAGE_SIZE:  # otherwise rows keep their order while jobs run
        placed.sort(key=lambda each: WORST_FIRST.index(each[1].badge))
    copies = sorted(_list_copies(snapshot, name), key=lambda e: WORST_FIRST.index(e.badge))
    leaders = _list_leaders(newest, replicas)
    changes = differences.diff_rows(history.deployment(name, before), newest) if before else ()
    scheduled = [each for each in replicas if each.row.node]
    if len(scheduled) > REPLICAS_SHOWN_MAX:
        scheduled.sort(key=lambda each: WORST_FIRST.index(each.badge))
    headline = rollout_headline.build_headline(
        snapshot, row, summary, replicas, clock, is_staged=is_staged
    )
    return DeploymentPage(
        row=row,
        title=headline.title,
        text=headline.text,
        tab=headline.tab,
        attention=attention.deployment_items(snapshot, name),
        is_stopped=summary.running_state == "stopped",
        waves=waves.rollout_waves(row, limits) if is_staged else (),
        limits=tuple(_limits(row, clock)) if is_staged else (),
        workflows=jobs.group_into_workflows(own_jobs),
        jobs=placed[:PAGE_SIZE],
        more_jobs=len(placed[PAGE_SIZE:]),
        pending=pending[:PAGE_SIZE],
        more_pending=len(pending[PAGE_SIZE:]),
        replicas=[(e, ports.list_ports(snapshot, e.row)) for e in scheduled[:REPLICAS_SHOWN_MAX]],
        more_replicas=len(scheduled[REPLICAS_SHOWN_MAX:]),
        copies=copies[:PAGE_SIZE],
        more_copies=len(copies[PAGE_SIZE:]),
        leaders=leaders[:PAGE_SIZE],
        more_leaders=len(leaders[PAGE_SIZE:]),
        differences=changes,
        steps=tuple(_steps(row)) if is_staged else (),
        with_backups={each.name for each in newest.workloads if each.backup or each.replicate},
        machines=[f"{name}/{each.name}" for each in newest.workloads if each.disk],
        revisions=revision_list.list_revisions(snapshot, row, summary),
    )


def _limits(row: RolloutRow, clock: TimeFormatter) -> Iterator[tuple[str, str]]:
    yield "Unavailable now", f"{row.unavailable} of {row.allowed} allowed"
    if row.deadline and row.phase == "rolling":
        left = format_duration(max(0.0, row.deadline - clock.now))
        yield f"Time left for wave {row.wave}", left
    elif row.reason and row.phase == "rolling":
        yield f"No deadline for wave {row.wave}", row.reason
    yield "Strategy", row.strategy


def _list_pending(row: RolloutRow, replicas: Sequence[ReplicaSummary]) -> Iterator[PendingReplica]:
    """Yield unhealthy replicas, and those in started waves that have yet to pass health checks."""
    units = {replica.slot: replica for replica in row.units}
    is_over = row.phase in FINISHED_ROLLOUT_PHASES
    for replica in replicas:
        unit = units.get(replica.row.slot)
        if unit and not is_over and _is_pending(row, unit):
            badge = waves.replica_progress_badge(row, unit)
            busy = "rolling back" if row.phase == "going-back" else "updating"
            labels = {
                "down": "update failed",
                "offline": "offline",
                "closed": "closed",
                "busy": busy,
            }
            state = labels.get(badge, "waiting")
            text = _progress_text(row, unit)
        elif replica.badge != "ok":
            badge = replica.badge
            state = replica.state
            text = replica.row.reason
        else:
            continue
        node = replica.row.node
        yield PendingReplica(
            slot=replica.name, node=node, badge=badge, state=state, text=text, site=replica.row.site
        )


def _is_pending(row: RolloutRow, unit: UnitRow) -> bool:
    if row.phase == "going-back":
        return unit.bad or unit.version == row.version
    return unit.wave <= row.wave and not unit.proved


def _worst_of_each_site(pending: list[PendingReplica]) -> list[PendingReplica]:
    """Keep only the first replica of each site, if there are many sites."""
    counts = Counter(each.site for each in pending if each.site)
    if len(counts) <= MAX_SITES_IN_DETAIL:
        return pending
    rows = []
    for replica in pending:
        if not replica.site or replica.site in counts:
            others = counts.pop(replica.site, 1) - 1
            rows.append(replace(replica, more_at_site=others))
    return rows


def _list_leaders(newest: Deployment, replicas: Sequence[ReplicaSummary]) -> list[Leadership]:
    """Return the state of each site's leader election, for a deployment's page.

    Sites without a ready leader come first, and then those with the fewest in-sync copies of the
    data.
    """
    electing = {each.name for each in newest.workloads if each.leader}
    rows = (each.row for each in replicas if each.row.workload in electing)
    states = map(read_leadership, group_by_site(e for e in rows if not conditions.is_paused(e)))
    return sorted(states, key=lambda each: (each.is_ready, len(each.in_sync)))


def _list_copies(snapshot: DashboardSnapshot, name: str) -> Iterator[VolumeCopy]:
    fleet = snapshot.rollouts.fleet
    own = {name: fleet.targets.deployments[name]}
    previous = {key: each for key, each in fleet.targets.previous.items() if key == name}
    for unit in replication.replicated_units(
        own, fleet.statuses.values(), fleet.placement.places, snapshot.taken_at, previous
    ):
        status: tuple[Badge, str] = ("warning", "behind") if unit.is_behind else ("ok", "in sync")
        if not unit.device.is_reporting:
            is_closed = snapshot.devices[unit.device.name].state == "closed"
            status = ("closed", "closed") if is_closed else ("offline", "offline")
        for standby, age in [(copy.node, copy.age) for copy in unit.copies] or [("", None)]:
            yield VolumeCopy(
                replica=replica_of(unit.slot),
                node=unit.device.name,
                standby=standby,
                age="no copy yet" if age is None else format_duration(age),
                badge=status[0],
                state=status[1],
                problem=unit.problem,
            )


def _progress_text(row: RolloutRow, unit: UnitRow) -> str:
    if row.phase == "going-back":
        return unit.reason or f"on revision {unit.version}"
    if not unit.online:
        cause = f"closed until {unit.closed_until}" if unit.closed_until else "skipped"
        return f"on revision {unit.version}; {cause}, gets revision {row.version} when back online"
    if unit.reason:
        return unit.reason
    if unit.healthy and unit.version == row.version:
        return f"healthy on revision {row.version}, but the bake time has not passed yet"
    if unit.state == "pulling":
        return f"downloading revision {unit.version}"
    return f"{unit.state or 'serving'}, revision {unit.version}" if unit.version else unit.state


def _steps(row: RolloutRow) -> Iterator[SuggestedAction]:
    """Yield the `edgectl rollout` commands that the operator can run now, with their effects."""
    updated = count_updated(row)
    left = sum(row.version not in {e.version, e.wanted} and not e.bad for e in row.units)
    failed = failed_nodes(row) if row.phase == "paused" else ""
    new = row.version
    old = row.fallback

    def action(name: str, hint: str, text: str) -> SuggestedAction:
        return SuggestedAction(name, hint, text, f"edgectl rollout {name.lower()} {row.name}")

    text = f"{replicas_verb(updated, 'rolls', 'roll')} back to revision {old}."
    if not updated:
        text = f"All replicas stay on revision {old}."
    abort = action("Abort", f"roll back to revision {old}", f"{text} This cannot be undone.")
    if failed:
        yield abort
        text = (
            f"Revision {new} has failed on {failed}, and {replicas_verb(left, 'gets', 'get')} it"
            " anyway. If no device has passed the health checks, the next wave starts without them."
        )
        yield action("Resume", "skip the failure and continue", text)
        return
    if row.phase in {"rolling", "waiting"}:
        text = f"{replicas_verb(left, 'stays', 'stay')} on revision {old} until you resume."
        yield action("Pause", "start no more updates", f"Started updates finish. {text}")
    if row.phase == "paused":
        text = f"{replicas_verb(left, 'gets', 'get')} revision {new} as planned."
        yield action("Resume", "continue the rollout", text)
    if row.phase in ACTIVE_ROLLOUT_PHASES and (row.wave < row.waves or row.phase == "promotable"):
        following = sum(each.wave == row.wave + 1 for each in row.units)
        text = f"Starts wave {row.wave + 1} now, updating {following} more without waiting."
        if row.phase == "promotable":
            text = f"Switches to revision {new} and stops revision {old}."
        yield action("Promote", f"continue the rollout before wave {row.wave} is verified", text)
    if row.phase in ACTIVE_ROLLOUT_PHASES:
        yield abort
