"""A deployment's page: its rollout in waves, what is new, what to say to it."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from edge.api.deployments import Revision, RolloutRow, UnitRow
from edge.legible import counted
from hub.api import rollout_rows
from hub.dashboard.pages.asked import ROWS
from hub.dashboard.parts import differences, waves
from hub.dashboard.parts.differences import Difference
from hub.dashboard.parts.needs import Step
from hub.dashboard.parts.times import HubClock, lasted
from hub.dashboard.parts.waves import WaveView
from hub.dashboard.seen import jobs
from hub.dashboard.seen.jobs import JobLine, JobPlace
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import Replica
from hub.dashboard.seen.signs import WORST_FIRST, Sign

HEADLINES = {
    "idle": "{new} goes everywhere at once.",
    "rolling": "{new} is in wave {wave} of {waves}.",
    "waiting": "{new} waits for its window.{opens}",
    "paused": "{new} is paused. {has} have it, {left} stay at {old}.",
    "promotable": "{new} is up beside {old}. You decide.",
    "going-back": "{new} does not hold. All go back to {old}.",
    "failed": "{new} was taken back. All run {old}.",
    "aborted": "{new} was aborted. All run {old}.",
    "done": "{new} is everywhere.",
}
UNDER_WAY = frozenset({"rolling", "waiting", "paused", "promotable"})


class Unsettled(Struct, frozen=True, kw_only=True):
    """A replica that did not prove the version yet, or does not serve."""

    slot: str
    node: str
    sign: Sign
    word: str
    text: str


class DeploymentPage(Struct, frozen=True, kw_only=True):
    """Everything on a deployment's page."""

    row: RolloutRow
    title: str
    text: str
    tab: str
    waves: Sequence[WaveView]
    limits: Sequence[tuple[str, str]]
    workflows: Sequence[Sequence[JobLine]]
    jobs: Sequence[tuple[JobLine, JobPlace]]
    more_jobs: int
    unsettled: Sequence[Unsettled]
    more_unsettled: int
    differences: Sequence[Difference]
    steps: Sequence[Step]
    machines: Sequence[str]
    versions: Sequence[tuple[Revision, Sign | None, str]]


def page(picture: Picture, name: str, clock: HubClock) -> DeploymentPage | None:
    """Return the page of a deployment, None if there is none of that name."""
    row = rollout_rows.rollout(picture.rollouts, name)
    if row is None:
        return None
    fleet = picture.rollouts.fleet
    newest, lineage = fleet.ledger.deployments[name], fleet.shelf.lineage
    limits = newest.rollout or rollout_rows.AT_ONCE
    is_staged = bool(newest.rollout and newest.fallback)
    kept = rollout_rows.revisions(lineage, name)
    before = newest.fallback or max(
        (each.version for each in kept if each.version < newest.version), default=0
    )
    mine = [e for e in picture.replicas.values() if e.row.deployment == name]
    found = sorted(_unsettled(row, mine), key=lambda e: WORST_FIRST.index(e.sign))
    lines = [each for each in picture.jobs if each.deployment == name]
    placed = [(line, place) for line in lines for place in line.places]
    if len(placed) > ROWS:  # else they keep their places while they run
        placed.sort(key=lambda each: WORST_FIRST.index(each[1].sign))
    return DeploymentPage(
        row=row,
        title=_title(row, mine, clock, is_staged=is_staged),
        text=_text(row, mine, is_staged=is_staged),
        tab=f"wave {row.wave} of {row.waves}" if row.phase == "rolling" else row.phase,
        waves=waves.of(row, limits) if is_staged else (),
        limits=tuple(_limits(row, clock)) if is_staged else (),
        workflows=jobs.workflows(lines),
        jobs=placed[:ROWS],
        more_jobs=len(placed[ROWS:]),
        unsettled=found[:ROWS],
        more_unsettled=len(found[ROWS:]),
        differences=differences.of(lineage.deployment(name, before), newest)
        if before
        else (),
        steps=tuple(_steps(row)) if is_staged else (),
        machines=[f"{name}/{each.name}" for each in newest.workloads if each.disk],
        versions=tuple(_versions(row, kept)),
    )


def _title(
    row: RolloutRow, replicas: Sequence[Replica], clock: HubClock, *, is_staged: bool
) -> str:
    phase = row.phase
    if not is_staged:
        behind = any(each.row.revision != row.version for each in replicas)
        phase = "idle" if behind else "done"
    has, left = waves.given(row)
    opens = f" It opens at {clock.short(row.deadline)}." if row.deadline else ""
    return HEADLINES[phase].format(
        new=f"{row.name} {row.version}",
        old=row.fallback,
        wave=row.wave,
        waves=row.waves,
        has=counted(has, "replica"),
        left=left,
        opens=opens,
    )


def _text(row: RolloutRow, replicas: Sequence[Replica], *, is_staged: bool) -> str:
    if not is_staged:
        healthy = sum(each.sign == "ok" for each in replicas)
        return f"{healthy} of {counted(len(replicas), 'replica')} healthy."
    if row.reason and row.phase not in {"rolling", "done"}:
        return f"{row.reason}."
    way_back = f" Where it fails, all go back to {row.fallback} by themselves."
    return waves.said(row) + (way_back if row.phase == "rolling" else "")


def _limits(row: RolloutRow, clock: HubClock) -> Iterator[tuple[str, str]]:
    yield "Away at this moment", f"{row.unavailable} of {row.allowed} allowed"
    if row.deadline and row.phase == "rolling":
        left = lasted(max(0.0, row.deadline - clock.now))
        yield f"Left to prove wave {row.wave}", left
    yield "Strategy", row.strategy


def _unsettled(row: RolloutRow, replicas: Sequence[Replica]) -> Iterator[Unsettled]:
    """Yield what may change now and did not prove itself, and what does not serve."""
    units = {each.slot: each for each in row.units}
    is_over = row.phase in {"done", "failed", "aborted", "idle"}
    for each in replicas:
        unit = units.get(each.row.slot)
        if unit and not is_over and unit.wave <= row.wave and not unit.proved:
            sign = waves.sign(row, unit)
            word = {"down": "failed", "silent": "offline", "busy": "changing"}
            yield Unsettled(
                slot=each.name,
                node=each.row.node,
                sign=sign,
                word=word.get(sign, "waits"),
                text=_doing(row, unit),
            )
        elif each.sign != "ok":
            yield Unsettled(
                slot=each.name,
                node=each.row.node,
                sign=each.sign,
                word=each.word,
                text=each.row.reason,
            )


def _doing(row: RolloutRow, unit: UnitRow) -> str:
    if not unit.online:
        return f"runs {unit.version}; not waited for, gets {row.version} when back"
    if unit.reason:
        return unit.reason
    if unit.healthy and unit.version == row.version:
        return f"healthy at {row.version}, not for long enough yet"
    return f"{unit.state or 'serves'} at {unit.version}" if unit.version else unit.state


def _steps(row: RolloutRow) -> Iterator[Step]:
    """Yield the words that count now, each with what it will do."""
    has, left = waves.given(row)
    new, old, command = row.version, row.fallback, "edgectl rollout {} " + row.name
    if row.phase in {"rolling", "waiting"}:
        text = f"What began goes on. {_do(left, 'stays', 'stay')} at {old} until a "
        yield Step(
            name="Pause",
            hint="nothing new begins",
            text=f"{text}resume.",
            command=command.format("pause"),
        )
    if row.phase == "paused":
        text = f"{_do(left, 'gets', 'get')} {new} as planned."
        hint = "go on where it stopped"
        yield Step(
            name="Resume", hint=hint, text=text, command=command.format("resume")
        )
    if row.phase in UNDER_WAY and (row.wave < row.waves or row.phase == "promotable"):
        following = sum(each.wave == row.wave + 1 for each in row.units)
        text = f"Opens wave {row.wave + 1} now: {following} more change without proof."
        if row.phase == "promotable":
            text = f"{new} serves from now on, {old} ends."
        yield Step(
            name="Promote",
            hint=f"do not wait for wave {row.wave}",
            text=text,
            command=command.format("promote"),
        )
    if row.phase in UNDER_WAY:
        text = f"{_do(has, 'goes', 'go')} back to {old}. Nothing said later takes "
        yield Step(
            name="Abort",
            hint=f"back to {old}, everywhere",
            text=f"{text}that back.",
            command=command.format("abort"),
        )


def _do(count: int, one: str, many: str) -> str:
    """Return what so many replicas do."""
    return f"{counted(count, 'replica')} {one if count == 1 else many}"


def _versions(
    row: RolloutRow, kept: Sequence[Revision]
) -> Iterator[tuple[Revision, Sign | None, str]]:
    """Yield the versions that are kept, the newest first."""
    words: dict[str, tuple[Sign, str]] = {
        "failed": ("look", "taken back"),
        "aborted": ("look", "aborted"),
        "going-back": ("look", "goes back"),
        "done": ("ok", "everywhere"),
        "idle": ("ok", "the newest"),
    }
    for each in reversed(kept):
        if each.deleted:
            yield each, None, "ended"
        elif each.version == row.version:
            yield each, *words.get(row.phase, ("busy", "rolling out"))
        elif each.version == row.fallback:
            yield each, "ok", "the way back"
        else:
            yield each, None, "replaced"
