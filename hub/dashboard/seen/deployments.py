"""One summary per deployment: placement, health and rollout state."""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.legible import counted, few
from edge.model import Workload
from hub.dashboard.seen.badges import Sign, tally
from hub.dashboard.seen.replicas import Replica
from hub.rollouts.shapes import Phase
from hub.rollouts.under_way import Course

PHASES: dict[Phase, tuple[Sign, str]] = {
    "rolling": ("busy", "wave {wave} of {waves}"),
    "waiting": ("inactive", "waiting for its window"),
    "paused": ("inactive", "paused"),
    "promotable": ("new", "awaiting promotion"),
    "going-back": ("busy", "{version} rolling back"),
    "failed": ("warning", "{version} rolled back"),
    "aborted": ("warning", "{version} aborted"),
    "done": ("ok", "done"),
}
WHEN_LOST = {
    "none": "stays on its device",
    "available": "moves at once",
    "strict": "moves, never runs twice",
}


class DeploymentLine(Struct, frozen=True, kw_only=True):
    """A deployment's row in the dashboard's table."""

    name: str
    version: int
    """The revision that all replicas are currently heading for."""
    where: str
    healthy: int
    total: int
    missing: Mapping[Sign, int]
    """Number of unhealthy replicas, by badge."""
    failover: str
    badge: Sign
    """The badge of its rollout; ``state`` is the label."""
    state: str
    issued_at: float


def fold(
    deployments: Mapping[str, Deployment],
    replicas: Iterable[Replica],
    rollouts: Mapping[str, Course],
) -> tuple[DeploymentLine, ...]:
    """Return a summary of every deployment, sorted by name."""
    owned: dict[str, list[Replica]] = {name: [] for name in deployments}
    for replica in replicas:
        if replica.row.deployment in owned:
            owned[replica.row.deployment].append(replica)
    return tuple(
        _summarise(document, owned[name], current(document, rollouts))
        for name, document in sorted(deployments.items())
    )


def current(newest: Deployment, rollouts: Mapping[str, Course]) -> Course | None:
    """Return the rollout of the newest revision, or None if it has none."""
    rollout = rollouts.get(newest.name)
    is_current = rollout is not None and rollout.fleet.version == newest.version
    return rollout if is_current else None


def _summarise(
    newest: Deployment, replicas: list[Replica], rollout: Course | None
) -> DeploymentLine:
    badges = tally(each.badge for each in replicas)
    badge, state = _rollout_state(newest, replicas, rollout)
    return DeploymentLine(
        name=newest.name,
        version=rollout.aim if rollout else newest.version,
        where=few(dict.fromkeys(map(_where, newest.workloads)), joint="; "),
        healthy=badges.pop("ok", 0),
        total=len(replicas),
        missing=badges,
        failover=few(dict.fromkeys(WHEN_LOST[e.failover] for e in newest.workloads)),
        badge=badge,
        state=state,
        issued_at=newest.issued_at,
    )


def _rollout_state(
    newest: Deployment, replicas: list[Replica], rollout: Course | None
) -> tuple[Sign, str]:
    """Return the badge and label for the newest revision's progress."""
    if rollout is None:
        is_behind = any(
            each.row.revision < newest.version and each.badge in {"ok", "busy"}
            for each in replicas
        )
        return ("busy", "updating") if is_behind else ("ok", "done")
    memory = rollout.stage.memory
    badge, state = PHASES[memory.phase]
    waves = len(rollout.terms.rollout.waves)
    return badge, state.format(
        wave=memory.wave + 1, waves=waves, version=newest.version
    )


def _where(workload: Workload) -> str:
    sites = f" at {few(workload.sites)}" if workload.sites else ""
    if workload.every == "*":
        return f"every device{sites}"
    if workload.every:
        return f"every {workload.every.rpartition('=')[2] or workload.every}{sites}"
    if workload.scale:
        return f"{workload.replicas} to {workload.scale.max} replicas{sites}"
    return f"{counted(workload.replicas, 'replica')}{sites}"
