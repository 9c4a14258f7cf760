"""One summary per deployment: placement, health and rollout state."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.health.deployments import is_stopped
from edge.model import Workload, conditions
from edge.util.text_utils import join_truncated, pluralise
from hub.api.rollout_rows import RolloutSnapshot
from hub.api.switch_rows import switch_rows
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.replicas import ReplicaSummary
from hub.rollouts.manager import RolloutState
from hub.rollouts.models import Phase

PHASE_LABELS: dict[Phase, tuple[Badge, str]] = {
    "rolling": ("busy", "wave {wave} of {waves}"),
    "waiting": ("inactive", "waiting for a window or a busy application"),
    "paused": ("inactive", "paused"),
    "promotable": ("new", "awaiting promotion"),
    "going-back": ("busy", "revision {version} rolling back"),
    "failed": ("warning", "revision {version} rolled back"),
    "aborted": ("warning", "revision {version} aborted"),
}
type RunningState = Literal["stopped", "failing", "downloading", "updating", "done"]
RUNNING_BADGES: dict[RunningState, Badge] = {
    "stopped": "ok",
    "failing": "down",
    "downloading": "busy",
    "updating": "busy",
    "done": "ok",
}
FAILOVER_LABELS = {
    "none": "none",
    "available": "automatic",
    "strict": "automatic (strict)",
}


class DeploymentSummary(Struct, frozen=True, kw_only=True):
    """A deployment's row in the dashboard's table."""

    name: str
    version: int
    """The revision that the deployment's replicas are being updated or rolled back to."""
    where: str
    healthy: int
    total: int
    missing: Mapping[Badge, int]
    """Number of unhealthy replicas, by badge."""
    failover: str
    badge: Badge
    """The status badge of the deployment's rollout. Its label is in ``state``."""
    state: str
    running_state: RunningState
    """What the replicas make of the newest revision, whatever the phase of its rollout."""
    nodes: Sequence[str]
    """The devices on which it is failing, downloading or not yet running."""


def summarise_deployments(
    snapshot: RolloutSnapshot, replicas: Iterable[ReplicaSummary]
) -> tuple[DeploymentSummary, ...]:
    """Return a summary of every deployment, sorted by name."""
    owned = defaultdict(list)
    for replica in replicas:
        owned[replica.row.deployment].append(replica)
    return tuple(
        _summarise(document, owned[name], snapshot)
        for name, document in sorted(snapshot.fleet.ledger.deployments.items())
    )


def _summarise(
    newest: Deployment, replicas: list[ReplicaSummary], snapshot: RolloutSnapshot
) -> DeploymentSummary:
    rollout = snapshot.find_rollout(newest)
    badges = count_badges(each.badge for each in replicas)
    running_state, affected = _running_state(newest, replicas)
    badge, state = _rollout_state(newest, rollout, running_state)
    if badge == "ok" and switch_rows(snapshot.fleet, newest.name):
        badge, state = "busy", "updating"
    failover_modes = (
        "leader election" if each.leader else FAILOVER_LABELS[each.failover]
        for each in newest.workloads
    )
    return DeploymentSummary(
        name=newest.name,
        version=rollout.target_revision if rollout else newest.version,
        where=join_truncated(dict.fromkeys(map(_where, newest.workloads)), separator="; "),
        healthy=badges.pop("ok", 0),
        total=len(replicas),
        missing=badges,
        failover=join_truncated(dict.fromkeys(failover_modes)),
        badge=badge,
        state=state,
        running_state=running_state,
        nodes=sorted({each.node for each in affected if each.node}),
    )


def _running_state(
    newest: Deployment, replicas: Sequence[ReplicaSummary]
) -> tuple[RunningState, list[ReplicaRow]]:
    """Return the worst state of the newest revision, and the replicas that are in it."""
    active = [each for each in replicas if not conditions.is_stopped(each.row)]
    if is_stopped(newest) or (replicas and not active):
        return "stopped", []
    if failing := [each.row for each in active if _has_failed(each, newest.version)]:
        return "failing", failing
    rows = [each.row for each in active]
    if pulling := [each for each in rows if each.state == "pulling"]:
        return "downloading", pulling
    behind = [e for e in rows if e.running_revision != newest.version or e.state == "starting"]
    is_nowhere = len(behind) == len(rows)
    awaited = [each for each in behind if is_nowhere or (each.node and each.state != "unknown")]
    return ("updating" if awaited or is_nowhere else "done"), awaited


def _has_failed(replica: ReplicaSummary, version: int) -> bool:
    """Return whether a revision fails on a replica, or made its device go back to another."""
    row = replica.row
    has_gone_back = row.wanted == version and conditions.find(row, conditions.ROLLED_BACK)
    return bool(has_gone_back) or (replica.is_failing and row.revision == version)


def _rollout_state(
    newest: Deployment, rollout: RolloutState | None, running_state: RunningState
) -> tuple[Badge, str]:
    """Return the badge and label for the newest revision's progress."""
    if rollout is None or rollout.step.memory.phase == "done":
        return RUNNING_BADGES[running_state], running_state
    memory = rollout.step.memory
    if memory.phase == "paused" and any(each.bad for each in rollout.scope.units):
        return "warning", "paused after a failure"
    badge, label = PHASE_LABELS[memory.phase]
    if memory.phase == "rolling" and running_state in {"failing", "downloading"}:
        label += f", {running_state}"
    waves = len(rollout.spec.rollout.waves)
    return badge, label.format(wave=memory.wave + 1, waves=waves, version=newest.version)


def _where(workload: Workload) -> str:
    sites = f" at {join_truncated(workload.sites)}" if workload.sites else ""
    if workload.every == "*":
        return f"every device{sites}"
    if workload.every and workload.replicas:
        return f"{workload.replicas} replicas per site{sites}"
    if workload.every:
        return f"every {workload.every.rpartition('=')[2] or workload.every}{sites}"
    if workload.scale:
        return f"{workload.replicas} to {workload.scale.max} replicas{sites}"
    if not workload.replicas:
        return f"stopped{sites}"
    return f"{pluralise(workload.replicas, 'replica')}{sites}"
