"""One summary per deployment: placement, health and rollout state."""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.model import Workload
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
    "done": ("ok", "done"),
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
    issued_at: float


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
    badge, state = _rollout_state(newest, replicas, rollout)
    if badge == "ok" and switch_rows(snapshot.fleet.switches, snapshot.fleet.statuses, newest.name):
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
        issued_at=newest.issued_at,
    )


def _rollout_state(
    newest: Deployment, replicas: list[ReplicaSummary], rollout: RolloutState | None
) -> tuple[Badge, str]:
    """Return the badge and label for the newest revision's progress."""
    if rollout is None:
        active = (each for each in replicas if each.badge in {"ok", "busy"})
        is_behind = any(each.row.revision < newest.version for each in active)
        return ("busy", "updating") if is_behind else ("ok", "done")
    memory = rollout.step.memory
    badge, state = PHASE_LABELS[memory.phase]
    waves = len(rollout.spec.rollout.waves)
    return badge, state.format(wave=memory.wave + 1, waves=waves, version=newest.version)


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
