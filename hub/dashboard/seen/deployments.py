"""The deployments of the fleet in a line each: where they run, what is missing."""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.legible import counted, few
from edge.model import Workload
from hub.dashboard.seen.replicas import Replica
from hub.dashboard.seen.signs import Sign, tally
from hub.rollouts.shapes import Phase
from hub.rollouts.under_way import Course

PHASES: dict[Phase, tuple[Sign, str]] = {
    "rolling": ("busy", "wave {wave} of {waves}"),
    "waiting": ("rest", "waits for its window"),
    "paused": ("rest", "paused"),
    "promotable": ("new", "you decide"),
    "going-back": ("busy", "{version} goes back"),
    "failed": ("look", "{version} taken back"),
    "aborted": ("look", "{version} aborted"),
    "done": ("ok", "done"),
}
WHEN_LOST = {
    "none": "stays on its device",
    "available": "moves at once",
    "strict": "moves, never runs twice",
}


class DeploymentLine(Struct, frozen=True, kw_only=True):
    """A deployment in a line."""

    name: str
    version: int
    """The one that everything ends at, as things are."""
    where: str
    healthy: int
    total: int
    missing: Mapping[Sign, int]
    """How many replicas do not serve as they should, by sign."""
    when_lost: str
    sign: Sign
    """Of its rollout, with `word`."""
    word: str
    issued_at: float


def fold(
    deployments: Mapping[str, Deployment],
    replicas: Iterable[Replica],
    courses: Mapping[str, Course],
) -> tuple[DeploymentLine, ...]:
    """Return every deployment, by name."""
    owned: dict[str, list[Replica]] = {name: [] for name in deployments}
    for each in replicas:
        if each.row.deployment in owned:
            owned[each.row.deployment].append(each)
    return tuple(
        _line(document, owned[name], current(document, courses))
        for name, document in sorted(deployments.items())
    )


def current(newest: Deployment, courses: Mapping[str, Course]) -> Course | None:
    """Return the rollout of the newest version, None where it has none."""
    course = courses.get(newest.name)
    is_its = course is not None and course.fleet.version == newest.version
    return course if is_its else None


def _line(
    newest: Deployment, replicas: list[Replica], course: Course | None
) -> DeploymentLine:
    signs = tally(each.sign for each in replicas)
    sign, word = _rollout(newest, replicas, course)
    return DeploymentLine(
        name=newest.name,
        version=course.aim if course else newest.version,
        where=few(dict.fromkeys(map(_where, newest.workloads)), joint="; "),
        healthy=signs.pop("ok", 0),
        total=len(replicas),
        missing=signs,
        when_lost=few(dict.fromkeys(WHEN_LOST[e.failover] for e in newest.workloads)),
        sign=sign,
        word=word,
        issued_at=newest.issued_at,
    )


def _rollout(
    newest: Deployment, replicas: list[Replica], course: Course | None
) -> tuple[Sign, str]:
    """Return how far the newest version is, as a sign and its word."""
    if course is None:
        is_behind = any(
            each.row.revision < newest.version and each.sign in {"ok", "busy"}
            for each in replicas
        )
        return ("busy", "changing") if is_behind else ("ok", "done")
    memory = course.stage.memory
    sign, word = PHASES[memory.phase]
    waves = len(course.terms.rollout.waves)
    return sign, word.format(wave=memory.wave + 1, waves=waves, version=newest.version)


def _where(workload: Workload) -> str:
    sites = f" at {few(workload.sites)}" if workload.sites else ""
    if workload.every == "*":
        return f"every device{sites}"
    if workload.every:
        return f"every {workload.every.rpartition('=')[2] or workload.every}{sites}"
    if workload.scale:
        return f"{workload.replicas} to {workload.scale.max} replicas{sites}"
    return f"{counted(workload.replicas, 'replica')}{sites}"
