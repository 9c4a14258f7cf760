"""What must hold whatever goes wrong; each law returns sentences about who broke it.

- Only what the operator signed runs, and what belongs to a site runs there.
- Documents and terms on a device never go back, unless its disk did.
- At most one copy of a ``strict`` replica runs at any instant. The one exception is a
  machine that slept through the end of its lease: from its waking until the guard's
  next look its copy is *fenced*, because its term is lower.
- No run of a job is started more often than was signed, and no step before its turn.
- Some time after the last fault every replica runs exactly once, and what shares a
  device is on one.
- Nobody's memory grows without end.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of
from edge.placement import slot_kinds, together
from edge.runs import needs
from edge.sim.device.runtime import GUARD_EVERY, KILL, NEVER, Interval

FENCED_FOR = GUARD_EVERY + KILL[1] + 0.01
"""Seconds after waking in which the guard must have ended what has no lease."""
Span = tuple[float, float, bool]
"""From, to, and whether the copy may be behind the fence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Overlap:
    """Two copies of one ``strict`` replica at the same time."""

    slot: str
    one: Interval
    other: Interval
    at: float
    seconds: float

    def __str__(self) -> str:
        """Return it as a sentence."""
        who = f"{self.one.node} (term {self.one.term})"
        whom = f"{self.other.node} (term {self.other.term})"
        long = f"for {self.seconds:.3f} s from {self.at:.3f} s"
        return f"strict {self.slot} ran on {who} and on {whom} {long}"


def overlaps(record: Iterable[Interval], now: float) -> list[Overlap]:
    """Return every moment at which a ``strict`` replica ran twice, un-fenced."""
    by_slot: dict[str, list[Interval]] = {}
    for each in record:
        if each.is_strict:
            by_slot.setdefault(each.slot, []).append(each)
    return [
        found
        for _, runs in sorted(by_slot.items())
        for one, other in combinations(runs, 2)
        if (found := _overlap(one, other, now))
    ]


def unsigned(
    record: Iterable[Interval],
    signed: Mapping[tuple[str, int], Deployment],
    sites: Mapping[str, str],
) -> list[str]:
    """Return what ran and was never signed so; ``sites`` are those of the devices."""
    return [
        f"{each.slot} version {each.version} ran on {each.node}: nobody signed that"
        for each in record
        if _workload(each, signed) is None
        or not slot_kinds.is_at(each.slot, sites[each.node])
    ]


def once(
    record: Iterable[Interval], wanted: Iterable[str], *, is_down: frozenset[str]
) -> list[str]:
    """Return what does not run exactly once now; ``is_down``: devices without power."""
    running: dict[str, list[str]] = {slot: [] for slot in wanted}
    for each in record:
        if each.is_running and each.node not in is_down:
            running.setdefault(each.slot, []).append(each.node)
    return [
        f"{slot} runs on {', '.join(nodes) or 'nobody'} at the end"
        for slot, nodes in sorted(running.items())
        if len(nodes) != 1
    ]


def repeated(
    record: Iterable[Interval], signed: Mapping[tuple[str, int], Deployment]
) -> list[str]:
    """Return which runs of jobs were started too often, or again after their end.

    Where a device dies with the news that a run is done, a neighbour may use up the
    retries; one that takes an ``available`` job over may begin the run anew.
    """
    starts: dict[tuple[str, str], list[Interval]] = {}
    allowed: dict[tuple[str, str], int] = {}
    for each in record:
        found = _workload(each, signed)
        if each.attempt is None or found is None or found.run is None:
            continue
        where = f" on {each.node}" if found.failover == "available" else ""
        key = (each.attempt.run, where)
        starts.setdefault(key, []).append(each)
        is_done = found.failover == "none" and _is_done(starts[key][:-1])
        allowed[key] = 0 if is_done else found.run.retries + 1
    return [
        f"{run} was started{where} {len(runs)} times, the last one against its rules"
        for (run, where), runs in sorted(starts.items())
        if len(runs) > allowed[run, where]
    ]


def _is_done(runs: Iterable[Interval]) -> bool:
    return any(each.code == 0 for each in runs)


def early(
    record: Iterable[Interval], signed: Mapping[tuple[str, int], Deployment]
) -> list[str]:
    """Return steps that began before what they need was done on their device.

    What it handed on is nowhere else.
    """
    found: list[str] = []
    done: dict[tuple[str, str], float] = {}
    for each in record:
        workload = _workload(each, signed)
        if each.attempt is None or workload is None:
            continue
        deployment, run = deployment_of(each.slot), each.attempt.run
        jobs = (e.name for e in signed[deployment, each.version].workloads if e.run)
        for need in needs.jobs(workload, jobs):
            before = f"{deployment}/{need.workload}@{run.partition('@')[2]}"
            done_at = done.get((each.node, before), NEVER)
            if need.outcome == "done" and each.began_at < done_at:
                found.append(f"{run} began on {each.node} before {before} was done")
        if each.code == 0 and each.ended_at is not None:
            done.setdefault((each.node, run), each.ended_at)
    return found


def undone(record: Iterable[Interval], jobs: Iterable[str]) -> list[str]:
    """Return which jobs that run once for each version never began."""
    begun = {each.slot for each in record}
    return [f"{each} never began" for each in jobs if each not in begun]


def apart(record: Iterable[Interval], joined: Iterable[str]) -> list[str]:
    """Return what runs without the others of its device; ``joined``: deployments."""
    nodes: dict[tuple[str, str], set[str]] = {}
    names = set(joined)
    for each in record:
        if each.is_running and (name := deployment_of(each.slot)) in names:
            place = (name, together.place(each.slot))
            nodes.setdefault(place, set()).add(each.node)
    return [
        f"{name} ({place}) is on {', '.join(sorted(found))}, not on one device"
        for (name, place), found in sorted(nodes.items())
        if len(found) > 1
    ]


def _overlap(one: Interval, other: Interval, now: float) -> Overlap | None:
    for a in _spans(one, now):
        for b in _spans(other, now):
            at, end = max(a[0], b[0]), min(a[1], b[1])
            is_fenced = (a[2] and one.term < other.term) or (
                b[2] and other.term < one.term
            )
            if end > at and not is_fenced:
                return Overlap(
                    slot=one.slot, one=one, other=other, at=at, seconds=end - at
                )
    return None


def _spans(run: Interval, now: float) -> Iterator[Span]:
    """Yield when a copy really ran: not while its machine slept."""
    begin = run.began_at
    end = run.ended_at if run.ended_at is not None else now
    woke: float | None = None
    for slept_at, woke_at in [*run.sleeps, (end, end)]:
        yield from _awake(begin, min(slept_at, end), woke)
        begin, woke = woke_at, woke_at
    return


def _awake(begin: float, end: float, woke: float | None) -> Iterator[Span]:
    """Yield one stretch, the first part of it fenced if it follows a sleep."""
    if woke is None:
        if end > begin:
            yield (begin, end, False)
        return
    middle = min(woke + FENCED_FOR, end)
    if middle > begin:
        yield (begin, middle, True)
    if end > middle:
        yield (middle, end, False)


def _workload(
    run: Interval, signed: Mapping[tuple[str, int], Deployment]
) -> Workload | None:
    """Return what was signed for a copy, None for nothing."""
    deployment = signed.get((deployment_of(run.slot), run.version))
    workloads = deployment.workloads if deployment else ()
    return next((e for e in workloads if slot_kinds.is_of(e, run.slot)), None)
