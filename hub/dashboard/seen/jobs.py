"""The jobs of the fleet: how each stands on its devices, its next run and its last.

A job that rests is healthy, which says little: its sign here is that of its run.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import JobRow
from edge.documents import Deployment
from edge.model import Run
from edge.runs import needs
from edge.runs.needs import Need
from hub.dashboard.seen.replicas import Replica
from hub.dashboard.seen.signs import WORST_FIRST, Sign

OF_STATES: Mapping[str, tuple[Sign, str]] = {
    "starting": ("busy", "running"),
    "running": ("busy", "running"),
    "backing-off": ("look", "trying again"),
    "failed": ("down", "failed"),
    "done": ("ok", "done"),
}
OF_TURNS: Mapping[str, tuple[Sign, str]] = {
    "waiting": ("wait", "waiting"),
    "passed over": ("wait", "not needed"),
}
UNTOLD = JobRow()


class JobPlace(Struct, frozen=True, kw_only=True, gc=False):
    """A job on one device."""

    node: str
    sign: Sign
    word: str
    told: JobRow
    next_at: float
    """0.0 where no time is known: what a silent device said may be long past."""


class JobLine(Struct, frozen=True, kw_only=True):
    """A job on all its devices."""

    deployment: str
    name: str
    cause: str
    first: str
    """The job that begins its run: itself, unless it is a step."""
    places: Sequence[JobPlace]
    signs: Sequence[tuple[Sign, str]]
    """The worst first."""
    next_at: float
    last: JobRow
    """Of the device on which a run ended last."""


def fold(
    deployments: Mapping[str, Deployment], replicas: Iterable[Replica]
) -> tuple[JobLine, ...]:
    """Return every job by deployment, each step behind what it waits for."""
    places: dict[str, list[JobPlace]] = {
        f"{name}/{each.name}": []
        for name, document in deployments.items()
        for each in document.workloads
        if each.run
    }
    for each in replicas if places else ():
        if each.workload in places:
            places[each.workload].append(_place(each))
    return tuple(
        line for _, each in sorted(deployments.items()) for line in _lines(each, places)
    )


def workflows(lines: Iterable[JobLine]) -> list[list[JobLine]]:
    """Return those jobs of one deployment that share a run, as its steps."""
    found: dict[str, list[JobLine]] = {}
    for each in lines:
        found.setdefault(each.first, []).append(each)
    return [steps for steps in found.values() if len(steps) > 1]


def _lines(
    document: Deployment, places: Mapping[str, list[JobPlace]]
) -> Iterator[JobLine]:
    known = {each.name: each for each in document.workloads}
    runs = {each.name: each.run for each in document.workloads if each.run}
    first = {name: needs.first(name, known) for name in runs}
    for name in sorted(runs, key=lambda e: (first[e], needs.rank(known, e), e)):
        here = places[f"{document.name}/{name}"]
        worst = sorted(here, key=lambda each: WORST_FIRST.index(each.sign))
        counts = Counter((each.sign, each.word) for each in worst)
        yield JobLine(
            deployment=document.name,
            name=name,
            cause=_cause(runs[name], needs.jobs(known[name], runs)),
            first=first[name],
            places=here,
            signs=[
                (sign, f"{count} {word}" if len(here) > 1 else word)
                for (sign, word), count in counts.items()
            ]
            or [("wait", "on no device")],
            next_at=min((e.next_at for e in here if e.next_at), default=0.0),
            last=max((e.told for e in here), key=lambda e: e.ended_at, default=UNTOLD),
        )


def _place(replica: Replica) -> JobPlace:
    row, told = replica.row, replica.row.job or UNTOLD
    sign, word = _said(replica, told)
    next_at = 0.0 if row.state == "unknown" else told.next_at
    return JobPlace(node=row.node, sign=sign, word=word, told=told, next_at=next_at)


def _said(replica: Replica, told: JobRow) -> tuple[Sign, str]:
    state = replica.row.state
    if state == "waiting" and replica.row.node:
        return OF_TURNS["waiting"]
    if state != "ready":
        return OF_STATES.get(state, (replica.sign, replica.word))
    if told.turn in OF_TURNS:
        return OF_TURNS[told.turn]
    return ("ok", "done") if told.outcome == "done" else ("wait", "ready")


def _cause(run: Run, before: Sequence[Need]) -> str:
    if before:
        return "after " + " and ".join(
            f"{name} failed" if outcome == "failed" else name
            for name, outcome in before
        )
    if run.at:
        return f"at {run.at}, {run.zone}"
    if run.topic:
        return f"for each message of {run.topic}"
    if run.http:
        return f"for each POST to port {run.http}"
    return "when called" if run.called else "once for each version"
