"""What a workload waits for: ``store``, ``migrate``, ``send:failed``.

A service is awaited until it is healthy, a job until it ended with 0, or failed. All of
it is on one device, which therefore needs nobody to tell it so.
"""

from collections.abc import Iterable, Mapping
from typing import Literal, NamedTuple

from msgspec import structs

from edge.legible import nearest
from edge.model import Workload

Outcome = Literal["done", "failed"]
FAILED = ":failed"
PLACE = ("replicas", "every", "failover", "rejoin", "require", "prefer", "sites")
"""What says where a workload is."""


class Need(NamedTuple):
    """One word of ``needs``."""

    workload: str
    outcome: Outcome = "done"


def read(word: str) -> Need:
    """Return what a word means."""
    name = word.removesuffix(FAILED)
    return Need(name, "failed" if name != word else "done")


def jobs(workload: Workload, jobs: Iterable[str]) -> tuple[Need, ...]:
    """Return which of these jobs a workload waits for."""
    known = frozenset(jobs)
    return tuple(need for each in workload.needs if (need := read(each))[0] in known)


def is_step(workload: Workload, jobs: Iterable[str]) -> bool:
    """Return whether a job is a step: it runs after others, in their run."""
    known = frozenset(jobs)
    return workload.run is not None and any(read(e)[0] in known for e in workload.needs)


def circle(needed: Mapping[str, Iterable[str]]) -> tuple[str, ...]:
    """Return workloads that wait for each other, in order; none is the usual answer.

    ``needed`` is for each workload by name what it waits for.
    """
    settled: set[str] = set()
    for start in needed:
        path: list[str] = []
        trail = [iter((start,))]
        while trail:
            name = next(trail[-1], None)
            if name is None:
                trail.pop()
                if path:
                    settled.add(path.pop())
            elif name in path:
                return (*path[path.index(name) :], name)
            elif name in needed and name not in settled:
                path.append(name)
                trail.append(iter(needed[name]))
    return ()


def rank(workloads: Mapping[str, Workload], name: str) -> int:
    """Return how many others have to be there before a workload may start."""
    seen, left = {name}, [name]
    while left:
        known = workloads.get(left.pop())
        more = {read(e).workload for e in known.needs} - seen if known else set()
        seen |= more
        left += more
    return len(seen) - 1


def shares_place(one: Workload, other: Workload) -> bool:
    """Return whether every device with one of them has the other one, too."""
    is_on_all = bool(one.every) and one.every != "site"
    return is_on_all and (one.every, one.require, one.sites) == (
        other.every,
        other.require,
        other.sites,
    )


class Fault(NamedTuple):
    """What is wrong with one word of a workload's ``needs``."""

    workload: str
    position: int
    problem: str


def fault(workloads: Mapping[str, Workload], *, is_together: bool) -> Fault | None:
    """Return what is wrong between the workloads of a file, None for nothing.

    ``is_together``: one device has all of them.
    """
    ended = [name for name, each in workloads.items() if each.run is not None]
    for name, own in workloads.items():
        for position, need in enumerate(map(read, own.needs)):
            if problem := _problem(own, need, workloads):
                return Fault(name, position, problem)
        if is_step(own, ended) and own.run and not own.run.is_once:
            key = "at" if own.run.at else "called"
            problem = "cannot have a cause of its own beside `needs`"
            return Fault(name, 0, f"{problem}: leave `{key}` out")
    found = circle({n: [read(e)[0] for e in w.needs] for n, w in workloads.items()})
    if found:
        steps = ", which needs ".join(found[1:])
        return Fault(found[0], 0, f"cannot ever start: {found[0]} needs {steps}")
    return _unmatched(workloads, ended) or (None if is_together else _apart(workloads))


def _unmatched(workloads: Mapping[str, Workload], ended: list[str]) -> Fault | None:
    """Return a step whose jobs never meet in one run."""
    for name, own in workloads.items():
        leads = {first(each.workload, workloads) for each in jobs(own, ended)}
        runs = [workloads[each].run for each in leads]
        if len(leads) > 1 and not all(run and run.is_once for run in runs):
            both = " and ".join(sorted(leads))
            problem = f"cannot wait for two runs at once: {both} are started apart"
            return Fault(name, 0, f"{problem}; have one of them need the other")
    return None


def first(name: str, workloads: Mapping[str, Workload]) -> str:
    """Return the job that begins the run of another one."""
    left = {other for other, each in workloads.items() if each.run is not None}
    while before := jobs(workloads[name], left):
        name = before[0].workload
        left.remove(name)  # a circle ends, too
    return name


def _apart(workloads: Mapping[str, Workload]) -> Fault | None:
    for name, own in workloads.items():
        for position, word in enumerate(own.needs):
            other = read(word).workload
            if not shares_place(own, workloads[other]):
                problem = f"cannot wait for {other}: it may be on another device"
                advice = "write together = true at the top of the file"
                return Fault(name, position, f"{problem}; {advice}")
    return None


def placed(
    workloads: Mapping[str, Workload], unplaced: Iterable[str]
) -> dict[str, Workload]:
    """Return these with each step where the job is that it waits for first.

    ``unplaced`` are those that say nothing themselves of where they are.
    """
    ended = [name for name, each in workloads.items() if each.run is not None]
    found, left = dict(workloads), set(unplaced)
    for start in workloads:
        name, way = start, [start]
        while name in left and (steps := jobs(found[name], ended)):
            name = steps[0].workload
            if name in way:
                break  # a circle, which is refused
            way.append(name)
        for each in reversed(way[:-1]):
            found[each] = _beside(found[each], found[name])
            left.discard(each)
    return found


def _beside(own: Workload, other: Workload) -> Workload:
    same = {key: getattr(other, key) for key in PLACE}
    return structs.replace(own, **same)


def _problem(own: Workload, need: Need, known: Mapping[str, Workload]) -> str:
    other = known.get(need.workload)
    if other is None:
        near = nearest(need.workload, known)
        hint = f"did you mean {near}?" if near else "name a workload of this file"
        return f"cannot wait for {need.workload}, which is not here: {hint}"
    if need.outcome == "failed" and other.run is None:
        problem = f"cannot wait until {need.workload} failed: it is no job"
        return f"{problem}; write run = {{}} there"
    if own.run is None and need.outcome == "failed":
        return "cannot have a service wait for a failure: write run = {} for it"
    if own.run is None and other.run is not None and not other.run.is_once:
        problem = f"cannot have a service wait for {need.workload}, which is due later"
        return f"{problem}: only for a job with run = {{}}"
    return ""
