"""The invariants that must hold under any fault. Each check returns its violations.

* Only deployments that the operator signed run, and per-site workloads run at their site.
* Document versions and takeover counters (terms) on a device never decrease, unless its disk was
  restored.
* At most one copy of an at-most-once (``strict``) replica runs at any instant (no split brain). The
  one exception is a machine that was suspended when its lease expired: from its resume until the
  next lease check, its copy is *fenced* by its lower takeover counter.
* The members of a ``strict`` group never run on two devices at once, with the same exception.
* No job run starts more often than its retries allow, and no workflow step starts before its
  dependencies.
* Some time after the last fault, every replica runs exactly once, and co-located workloads share a
  device. A replica may stay down if its data is corrupt, or `ps` prints a `promote` command for it.
* Tutti never removes the last instance of a write (`edge.tools.sim.device.oracle`).
* A replica never starts empty or from outdated data, and the writes that it lacks are reported
  (`edge.tools.sim.data_monitor`).
* With ``leader``, one replica leads at a time, every listed copy has every acknowledged write, and
  connected devices agree on the leader (`edge.tools.sim.leader_monitor`).
* No data structure grows without bound.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of
from edge.placement import colocation, slot_kinds
from edge.runs import dependencies
from edge.tools.sim.device.runtime import CONTAINER_KILL_SECONDS, LEASE_CHECK_INTERVAL, ContainerRun

FENCED_AFTER_RESUME_SECONDS = LEASE_CHECK_INTERVAL + CONTAINER_KILL_SECONDS[1] + 0.01
"""Seconds after a resume from suspend within which containers with expired leases are killed."""
SignedRevisions = Mapping[tuple[str, int], Deployment]
"""Every deployment that the operator signed, by name and revision."""
RunningPeriod = tuple[float, float, bool]
"""The start and end of a period in which a container ran, and whether it had just resumed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SplitBrain:
    """A split brain: two copies of an at-most-once (``strict``) replica ran at once."""

    slot: str
    first: ContainerRun
    second: ContainerRun
    at: float
    seconds: float

    def __str__(self) -> str:
        first = f"{self.first.node} (term {self.first.term})"
        second = f"{self.second.node} (term {self.second.term})"
        period = f"for {self.seconds:.3f} s from {self.at:.3f} s"
        return f"at-most-once replica {self.slot} ran on both {first} and {second} {period}"


def find_split_brain(history: Iterable[ContainerRun], now: float) -> list[SplitBrain]:
    """Return every period in which two copies of an at-most-once replica ran together.

    An outdated copy may run briefly after its machine resumes from suspend, until the lease
    watchdog kills it. That does not count.
    """
    by_slot: dict[str, list[ContainerRun]] = {}
    for run in history:
        if run.is_strict:
            by_slot.setdefault(run.slot, []).append(run)
    pairs = (pair for _, runs in sorted(by_slot.items()) for pair in combinations(runs, 2))
    return [overlap for one, other in pairs if (overlap := find_overlap(one, other, now))]


def find_split_groups(
    history: Iterable[ContainerRun], signed: SignedRevisions, now: float
) -> list[str]:
    """Report members of an at-most-once group that ran on different devices at once.

    Only members of every revision count, because a device may not know the others.
    """
    groups: dict[tuple[str, str], list[ContainerRun]] = {}
    for run in history:
        name = deployment_of(run.slot)
        revisions = (each for each in signed.values() if each.name == name)
        if run.is_strict and all(_is_strict_member(run.slot, each) for each in revisions):
            groups.setdefault((name, colocation.colocation_group_key(run.slot)), []).append(run)
    return [
        f"{one.slot} ran on {one.node} while {other.slot} of its at-most-once group"
        f" ran on {other.node}, from {overlap.at:.3f} s"
        for runs in groups.values()
        for one, other in combinations(runs, 2)
        if one.node != other.node and one.slot != other.slot
        if (overlap := find_overlap(one, other, now))
    ]


def _is_strict_member(slot: str, revision: Deployment) -> bool:
    strict = (each for each in revision.workloads if each.failover == "strict")
    return revision.together and any(slot_kinds.workload_has_replica(e, slot) for e in strict)


def with_highest_counts(
    signed: SignedRevisions, counts: Mapping[tuple[str, str], int]
) -> SignedRevisions:
    """Return the revisions with every replica that `edgectl scale` has allowed at some time."""

    def widen(revision: Deployment) -> Deployment:
        workloads = (
            replace(each, replicas=max(each.replicas, counts.get((revision.name, each.name), 0)))
            for each in revision.workloads
        )
        return replace(revision, workloads=tuple(workloads))

    return {key: widen(each) for key, each in signed.items()} if counts else signed


def find_unauthorised_runs(
    history: Iterable[ContainerRun], signed: SignedRevisions, sites: Mapping[str, str]
) -> list[str]:
    """Report containers that ran a revision that no operator signed, or ran at the wrong site.

    ``sites`` maps each device to its site.
    """
    return [
        f"{each.slot} revision {each.version} ran on {each.node} but was never signed"
        for each in history
        if _workload(each, signed) is None
        or not slot_kinds.is_allowed_at_site(each.slot, sites[each.node])
    ]


def find_wrong_replica_counts(
    history: Iterable[ContainerRun], slots: Iterable[str], *, is_down: frozenset[str]
) -> list[str]:
    """Report replicas that do not run exactly once at the end of the simulation.

    ``is_down`` names the devices that are powered off.
    """
    running: dict[str, list[str]] = {slot: [] for slot in slots}
    for run in history:
        if run.is_running and run.node not in is_down:
            running.setdefault(run.slot, []).append(run.node)
    return [
        f"{slot} runs on {', '.join(nodes) or 'no device'} at the end of the simulation"
        for slot, nodes in sorted(running.items())
        if len(nodes) != 1
    ]


def find_repeated_jobs(history: Iterable[ContainerRun], signed: SignedRevisions) -> list[str]:
    """Report job runs that were started more often than their retries allow, or after success.

    These repeats are allowed:

    - If a device dies before it reports a finished run, another device may use up the retries.
    - The device that takes over a job with ``failover = "available"`` may start its run again.
    - A run-once job with a volume runs again whenever it changes device, to fill that volume.
    - If an operator moves a job without failover, an unfinished run begins again on the new device.
    """
    starts: dict[str, list[ContainerRun]] = {}
    violations = {}
    for each in history:
        workload = _workload(each, signed)
        if each.attempt is None or workload is None or workload.run is None:
            continue
        run = f"{each.attempt.run} of {each.slot}"
        earlier = _counted_starts(starts.setdefault(run, []), each, workload)
        if workload.failover == "none":
            earlier = [e for e in earlier if e.node == each.node or not _may_repeat(e, signed)]
        starts[run].append(each)
        is_done = workload.failover == "none" and any(e.exit_code == 0 for e in earlier)
        if is_done or len(earlier) > workload.run.retries:
            violations[run] = f"{len(earlier) + 1} times, last on {each.node}"
    return [
        f"{run} was started more often than allowed: {text}"
        for run, text in sorted(violations.items())
    ]


def _may_repeat(start: ContainerRun, signed: SignedRevisions) -> bool:
    """Return whether another device may repeat this attempt of a job without a violation.

    It may if the attempt did not succeed, and its revision had ``failover = "available"``.
    """
    workload = _workload(start, signed)
    return start.exit_code != 0 and workload is not None and workload.failover == "available"


def _counted_starts(
    earlier: list[ContainerRun], start: ContainerRun, job: Workload
) -> list[ContainerRun]:
    """Return the earlier starts of a job's run that count towards its retries at a new start."""
    local = [each for each in earlier if each.node == start.node]
    if start.volumes and job.run and not job.run.at:
        away = (e.term for e in earlier if e.node != start.node and e.term < start.term)
        left_in = max(away, default=0)
        same_data = (each for each in local if each.volume_identities == start.volume_identities)
        return [each for each in same_data if each.term >= left_in]
    if job.failover == "none":
        if start.was_moved_unfinished:  # a device that missed its drain may be the second to start
            earlier = [each for each in earlier if each in local or each.term <= start.term]
        done = [each for each in earlier if each.exit_code == 0 and not each.was_moved_unfinished]
        return [each for each in earlier if each in local + done or each.term >= start.term]
    return local if job.failover == "available" else list(earlier)


def find_jobs_run_out_of_order(
    history: Iterable[ContainerRun], signed: SignedRevisions
) -> list[str]:
    """Report workflow steps that began before a dependency finished on their device.

    The dependency's output exists only on that device.
    """
    violations: list[str] = []
    done: dict[tuple[str, str], float] = {}
    for each in history:
        workload = _workload(each, signed)
        if each.attempt is None or workload is None:
            continue
        deployment = deployment_of(each.slot)
        run = each.attempt.run
        jobs = (e.name for e in signed[deployment, each.version].workloads if e.run)
        for need in dependencies.job_dependencies(workload, jobs):
            before = f"{deployment}/{need.workload}@{run.partition('@')[2]}"
            done_at = done.get((each.node, before), float("inf"))
            if need.outcome == "done" and each.began_at < done_at:
                violations.append(f"job {run} started on {each.node} before {before} had finished")
        if each.exit_code == 0 and each.ended_at is not None:
            done.setdefault((each.node, run), each.ended_at)
    return violations


def find_unstarted_jobs(history: Iterable[ContainerRun], jobs: Iterable[str]) -> list[str]:
    """Report the one-off jobs that never started."""
    begun = {each.slot for each in history}
    return [f"{each} never began" for each in jobs if each not in begun]


def find_colocation_violations(
    history: Iterable[ContainerRun], colocated: Iterable[str]
) -> list[str]:
    """Report ``colocated`` deployments whose workloads run on several devices."""
    nodes: dict[tuple[str, str], set[str]] = {}
    names = set(colocated)
    for each in history:
        if each.is_running and (name := deployment_of(each.slot)) in names:
            group = (name, colocation.colocation_group_key(each.slot))
            nodes.setdefault(group, set()).add(each.node)
    return [
        f"co-located workloads of {name} ({group}) are split across {', '.join(sorted(devices))}"
        for (name, group), devices in sorted(nodes.items())
        if len(devices) > 1
    ]


def find_overlap(one: ContainerRun, other: ContainerRun, now: float) -> SplitBrain | None:
    """Return the first period in which two containers ran together, unless one was fenced."""
    for a in _spans(one, now):
        for b in _spans(other, now):
            at = max(a[0], b[0])
            end = min(a[1], b[1])
            is_fenced = (a[2] and one.term < other.term) or (b[2] and other.term < one.term)
            if end > at and not is_fenced:
                return SplitBrain(slot=one.slot, first=one, second=other, at=at, seconds=end - at)
    return None


def _spans(run: ContainerRun, now: float) -> Iterator[RunningPeriod]:
    """Yield the periods in which a container ran, leaving out suspends of its machine."""
    begin = run.began_at
    end = run.ended_at if run.ended_at is not None else now
    woke: float | None = None
    for slept_at, woke_at in [*run.sleeps, (end, end)]:
        yield from _awake(begin, min(slept_at, end), woke)
        begin = woke_at
        woke = woke_at


def _awake(begin: float, end: float, woke: float | None) -> Iterator[RunningPeriod]:
    """Yield a container's running period, split at the end of the grace time after a resume."""
    if woke is None:
        if end > begin:
            yield (begin, end, False)
        return
    middle = min(woke + FENCED_AFTER_RESUME_SECONDS, end)
    if middle > begin:
        yield (begin, middle, True)
    if end > middle:
        yield (middle, end, False)


def _workload(run: ContainerRun, signed: SignedRevisions) -> Workload | None:
    """Return the signed workload of a container run, or None."""
    deployment = signed.get((deployment_of(run.slot), run.version))
    workloads = deployment.workloads if deployment else ()
    return next((e for e in workloads if slot_kinds.workload_has_replica(e, run.slot)), None)
