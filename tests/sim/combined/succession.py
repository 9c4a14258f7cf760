"""Follows a replica across renames and other edits, and checks what must hold between its runs.

The manifests name each program in a variable, which a rename keeps and Tutti does not interpret.
"""

from collections.abc import Iterator
from itertools import combinations

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, parts_of, workload_of
from edge.tools.sim.device.runtime import ContainerRun
from edge.tools.sim.results import invariants
from tests.sim.combined.default_rollout import keeps_program
from tests.sim.combined.facts import Facts
from tests.sim.combined.failures import Allowance, Rule

PROGRAM_VARIABLE = "PROGRAM"


def program(workload: Workload) -> str:
    return workload.env.get(PROGRAM_VARIABLE, workload.name)


def is_same_replica(facts: Facts, run: ContainerRun, slot: str, workload: Workload) -> bool:
    """Return whether a replica ID stands for the replica that a container ran."""
    if run.slot == slot:
        return True
    if deployment_of(run.slot) != deployment_of(slot):
        return False
    if program(facts.workload(run)) != program(workload):
        return False
    _, separator, suffix = parts_of(slot)
    if parts_of(run.slot)[1] == separator:
        return parts_of(run.slot)[2] == suffix
    is_local = suffix.partition(".")[0] in {run.node, facts.devices[run.node].site}
    return _number(run.slot) == _number(slot) and (separator == "." or is_local)


def _number(slot: str) -> str:
    return slot.partition(".")[2] or "1"


def find_double_runs(facts: Facts) -> Iterator[str]:
    """Yield the overlaps of a ``strict`` container with one of another ID or failover mode."""
    for first, second in combinations(facts.simulation.container_runs, 2):
        if not (first.is_strict or second.is_strict):
            continue
        if first.is_strict and second.is_strict and first.slot == second.slot:
            continue  # `check_safety` reports it
        overlap = invariants.find_overlap(first, second, facts.now)
        if overlap is None or not _are_copies(facts, first, second):
            continue
        if not facts.is_excused({Allowance.JUST_RESUMED: _has_just_resumed(overlap)}):
            period = f"for {overlap.seconds:.1f} s from {overlap.at:.1f} s"
            yield f"{Rule.TWO_COPIES}: {describe(first)} and {describe(second)}, {period}"


def _are_copies(facts: Facts, first: ContainerRun, second: ContainerRun) -> bool:
    pairs = ((first, second), (second, first))
    if not all(is_same_replica(facts, a, b.slot, facts.workload(b)) for a, b in pairs):
        return False
    # A name may be reused for another program, which may then run beside a `strict` one.
    return program(facts.workload(first)) == program(facts.workload(second))


def find_double_writers(facts: Facts) -> Iterator[str]:
    """Yield the overlaps of two workloads on a volume that no revision lets them share."""
    writers = (each for each in facts.simulation.container_runs if each.volumes)
    for first, second in combinations(writers, 2):
        name = deployment_of(first.slot)
        if (first.node, name) != (second.node, deployment_of(second.slot)):
            continue
        if not (overlap := invariants.find_overlap(first, second, facts.now)):
            continue
        names = {workload_of(first.slot), workload_of(second.slot)}
        for volume in sorted(first.volumes & second.volumes):
            users = [(each, _volume_users(each, volume)) for each in facts.history(name)]
            if any(names <= each for _, each in users):
                continue
            is_shared = any(_is_blue_green(revision) and names & each for revision, each in users)
            if not facts.is_excused({Allowance.BLUE_GREEN_VOLUME: is_shared}):
                period = f"had {volume} for {overlap.seconds:.1f} s from {overlap.at:.1f} s"
                yield f"{Rule.TWO_WRITERS}: {describe(first)} and {describe(second)} {period}"


def _volume_users(revision: Deployment, volume: str) -> set[str]:
    return {e.name for e in revision.workloads if any(v.source == volume for v in e.volumes)}


def _is_blue_green(revision: Deployment) -> bool:
    return revision.rollout is not None and revision.rollout.strategy == "blue-green"


def _has_just_resumed(overlap: invariants.SplitBrain) -> bool:
    """Return whether the older copy only ran from a resume until the guard's next check."""
    ended_at = overlap.first.ended_at or float("inf")
    grace = invariants.FENCED_AFTER_RESUME_SECONDS
    return any(at <= overlap.at and ended_at <= at + grace for _, at in overlap.first.sleeps)


def find_downgrades(facts: Facts, run: ContainerRun) -> Iterator[str]:
    """Check a starting container. Only a rollback or a hold gives it a later revision's data."""
    workload = facts.workload(run)
    writes = facts.simulation.oracle.writes
    for volume, mounted in facts.simulation.nodes[run.node].mounted_volumes(run).items():
        writers = (writes[row].run for row in reversed(mounted.files.rows))
        last = next((e for e in writers if is_same_replica(facts, e, run.slot, workload)), None)
        if last is None or last.started_in <= run.started_in:
            continue
        own = facts.revision(run).workloads_by_name[workload_of(run.slot)]
        later = [e for e in facts.history(volume.deployment) if e.version >= last.started_in]
        failed = (each for each in later if facts.has_failed(each))
        allowed = (each for each in failed if not _keeps_new_program(facts, each, last))
        is_rollback = any(_rolls_back_to(each, run.started_in) for each in allowed)
        if is_rollback or facts.has_content(last, own):
            continue
        excuses = {
            Allowance.BLUE_GREEN_VOLUME: _is_blue_green(facts.revision(last)),
            Allowance.HELD_ON_OLDER: _is_held_revision(facts, run),
        }
        if not facts.is_excused(excuses):
            opened = f"{describe(run)} opened {volume} at {run.began_at:.1f} s"
            yield f"{Rule.OLD_REVISION}: {opened}, after {describe(last)}"


def _is_held_revision(facts: Facts, run: ContainerRun) -> bool:
    """Return whether a container starts in the revision on which its site is held."""
    holds = facts.holds.current(deployment_of(run.slot))
    return holds.get(facts.devices[run.node].site) == run.started_in


def _keeps_new_program(facts: Facts, failed: Deployment, writer: ContainerRun) -> bool:
    """Return whether only `rollout abort` may start an old program on a container's data."""
    is_aborted = "abort" in facts.controls[failed.name, failed.version]
    is_own = writer.started_in == failed.version
    return is_own and not is_aborted and keeps_program(facts, failed, workload_of(writer.slot))


def _rolls_back_to(failed: Deployment, version: int) -> bool:
    """Without a rollback target, only a device that missed the preceding revision rolls back."""
    if failed.fallback:
        return failed.fallback <= version
    return failed.rollout is not None and version < failed.version - 1


def describe(run: ContainerRun) -> str:
    assert run.workload is not None
    return f"{run.slot} (revision {run.started_in}, {run.workload.failover}) on {run.node}"
