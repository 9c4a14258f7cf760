"""Checks that a command which exits with 0 has had its effect on the containers and the data.

The hub's view of a device lags during a fault, so only undisturbed devices prove a command wrong.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, replica_of, workload_of
from edge.tools.sim.device.runtime import ContainerRun
from tests.sim.combined import switches
from tests.sim.combined.affected_sites import sites_of
from tests.sim.combined.convergence import with_dependencies
from tests.sim.combined.edgectl import Process
from tests.sim.combined.facts import Facts, is_bad, may_have_paused, signed_at
from tests.sim.combined.failures import Allowance
from tests.sim.combined.succession import is_same_replica

Excuses = dict[Allowance, object]
"""The condition of each allowance, for `Facts.is_excused`."""
REPORT_DELAY = 3.0
"""Seconds by which the hub's view of an undisturbed device may lag."""


def check_deployed(facts: Facts, revision: Deployment, process: Process) -> Iterator[str]:
    """Every service has been healthy in this revision, and every run-once job has succeeded."""
    began_at = process.began_at
    held = _held_sites(facts, revision.name, began_at)
    for slot, workload in facts.slots(revision):
        if held and facts.is_held(slot, workload, held):
            continue
        if facts.stops.was_stopped(slot, facts.site_of_slot(slot), began_at - REPORT_DELAY):
            continue
        current = _current_runs(facts, slot, workload)
        if workload.run:
            steps = with_dependencies(revision, workload) if workload.needs else [workload]
            is_scheduled = any(each.run and each.run.at for each in steps)
            is_met = is_scheduled or any(each.exit_code == 0 for each in current)
        else:
            is_met = any(_ran_since(facts, e, began_at) and facts.was_ready(e) for e in current)
        if is_met:
            continue
        excuses = _deploy_excuses(facts, revision, slot, process)
        excuses |= _offline_excuses(facts, revision, slot, began_at)
        excuses[Allowance.STEP_UNFINISHED] = workload.run and workload.needs
        if not facts.is_excused(excuses):
            yield f"{slot} has not been healthy in revision {revision.version}"


def _held_sites(facts: Facts, name: str, since: float) -> set[str]:
    return {each.site for each in facts.holds.since(name, since)}


def _current_runs(facts: Facts, slot: str, workload: Workload) -> list[ContainerRun]:
    runs = (each for each in facts.runs(deployment_of(slot)) if each.slot == slot)
    return [each for each in runs if facts.has_content(each, workload)]


def _deploy_excuses(facts: Facts, revision: Deployment, slot: str, process: Process) -> Excuses:
    """Return why a deploy may succeed without a replica, although its devices are online."""
    workload = dict(facts.slots(revision))[slot]
    was_ready = any(map(facts.was_ready, _current_runs(facts, slot, workload)))
    is_paused = _may_be_paused(facts, revision, workload, process.began_at)
    allowed = facts.allowed_devices(slot, workload)
    devices = _awaited_devices(facts, slot, workload)
    lacks_need = _needs_failing_service(facts, revision, workload, devices)
    return {
        Allowance.CORDONED: "@" in slot and not allowed <= facts.schedulable_devices(),
        Allowance.NOT_VERIFIED: is_paused and (was_ready or "not verified" in process.output),
        Allowance.NEED_FAILING: lacks_need and "partly deployed" in process.output,
    }


def _offline_excuses(facts: Facts, revision: Deployment, slot: str, began_at: float) -> Excuses:
    """Return why a deploy may succeed without a replica whose devices have had a fault."""
    workload = dict(facts.slots(revision))[slot]
    disturbed = facts.disturbed_since(began_at)
    unheard = (each for each in _current_runs(facts, slot, workload) if each.node in disturbed)
    offline = sites_of(facts, _awaited_devices(facts, slot, workload) & disturbed)
    return {
        Allowance.STALE_REPORT: not workload.run and any(map(facts.was_ready, unheard)),
        Allowance.OFFLINE_DEVICE: revision.rollout and facts.fallback(revision) and offline,
        Allowance.OFFLINE_REPLICA: "@" in slot
        and facts.allowed_devices(slot, workload) & disturbed,
    }


def _awaited_devices(facts: Facts, slot: str, workload: Workload) -> set[str]:
    """Return a replica's possible devices. It also counts as offline while a dependency is."""
    allowed = facts.allowed_devices(slot, workload)
    return set[str]().union(*map(facts.site_of, allowed)) if workload.site_needs else allowed


def check_switched(facts: Facts, revision: Deployment) -> Iterator[str]:
    """No site still has an earlier layout, not even one that waits for an offline device."""
    held = _held_sites(facts, revision.name, signed_at(revision))
    for run in (e for e in facts.runs(revision.name) if facts.devices[e.node].site not in held):
        if not run.is_running or run.was_stopped or run.started_in >= revision.version:
            continue
        is_outdated = switches.is_outdated(facts, run, revision)
        if is_outdated and not switches.may_outlast_switch(facts, run, revision, facts.now):
            yield f"{run.slot} runs on {run.node} with the layout of revision {run.started_in}"


def _may_be_paused(facts: Facts, revision: Deployment, workload: Workload, since: float) -> bool:
    """Return whether a workload or a dependency was outside its hours on some device's clock."""
    needed = with_dependencies(revision, workload)
    return any(may_have_paused(facts, each, since, facts.now) for each in needed)


def _fails_with_both_revisions(
    facts: Facts, revision: Deployment, runs: list[ContainerRun]
) -> bool:
    """Return whether one device has run a faulty program in a revision and its rollback target."""
    bad = [each for each in runs if is_bad(facts.workload(each))]
    devices = {e.node for e in bad if revision.fallback in {e.version, e.started_in}}
    failed_on = {e.node for e in bad if revision.version in {e.version, e.started_in}}
    # An unchanged container takes the revision, and gives it up again in its rollback.
    slots = {each.slot for each in bad}
    events = (e for e in facts.simulation.trace.lines if e.kind == "bad" and e.slot in slots)
    failed_on |= {e.node for e in events if e.text.startswith(f"revision {revision.version} ")}
    return bool(devices & failed_on)


def _needs_failing_service(
    facts: Facts, revision: Deployment, workload: Workload, devices: set[str]
) -> bool:
    """Return whether a dependency fails here with both revisions, but works somewhere else.

    That does not fail a rollout (guides/rollouts.md#effect-on-other-devices).
    """
    for needed in with_dependencies(revision, workload):
        runs = [e for e in facts.runs(revision.name) if workload_of(e.slot) == needed.name]
        local = [each for each in runs if each.node in devices]
        is_working = any(each.is_running and facts.was_ready(each) for each in runs)
        if is_working and _fails_with_both_revisions(facts, revision, local):
            return True
    return False


def check_removed(facts: Facts, name: str, kept: set[str], began_at: float) -> Iterator[str]:
    """No replica of a deployment or workload runs, apart from the ``kept`` ones."""
    runs = (
        each for each in facts.running() if each.slot.startswith(name) and each.slot not in kept
    )
    for run in known_runs(facts, runs, began_at):
        yield f"{run.slot} still runs on {run.node}"


def check_rotated(facts: Facts, name: str, index: int, began_at: float) -> Iterator[str]:
    def is_outdated(run: ContainerRun) -> bool:
        used = facts.secret_names(deployment_of(run.slot), facts.workload(run), run.node)
        is_user = name in used and run.attempt is None
        return is_user and not run.was_stopped and not facts.has_secret_value(run, name, index)

    for run in known_runs(facts, filter(is_outdated, facts.running()), began_at):
        yield f"{run.slot} has an old secret on {run.node}"


def check_drained(facts: Facts, device: str, began_at: float) -> Iterator[str]:
    for run in known_runs(facts, (e for e in facts.running() if e.node == device), began_at):
        yield f"{run.slot} still runs on {device}"


def check_moved(facts: Facts, slot: str, device: str, began_at: float) -> Iterator[str]:
    runs = (each for each in facts.runs(deployment_of(slot)) if each.slot == slot)
    has_arrived = any(each.node == device and _ran_since(facts, each, began_at) for each in runs)
    newest = facts.newest.get(deployment_of(slot))
    workload = newest and newest.workloads_by_name.get(workload_of(slot))
    if has_arrived or facts.stops.was_stopped(slot, facts.site_of_slot(slot), began_at):
        return
    excuses = {
        Allowance.NOT_VERIFIED: workload and _may_be_paused(facts, newest, workload, began_at),
        Allowance.STALE_REPORT: device in facts.disturbed_since(began_at),
    }
    if not facts.is_excused(excuses):
        yield f"{slot} does not run on {device}"


def check_handed_over(facts: Facts, sources: list[ContainerRun], output: str) -> Iterator[str]:
    """The replicas that have left a device have every row that they wrote there.

    A per-device replica never leaves, although an edit may give it a namesake elsewhere.
    """
    warnings = "".join(each for each in output.splitlines() if each.startswith("warning:"))
    simulation = facts.simulation
    for source in (each for each in sources if "@" not in each.slot):
        runs = facts.runs(deployment_of(source.slot))
        same = [e for e in runs if is_same_replica(facts, source, e.slot, facts.workload(e))]
        later = [e for e in same if e.node != source.node and e.began_at > source.began_at]
        local = [e for e in same if e.node == source.node and e.began_at >= source.began_at]
        writes = enumerate(simulation.oracle.writes)
        rows = {row for row, write in writes if any(write.run is each for each in local)}
        if running := [each for each in later if each.is_running]:
            if not any(_has_rows(facts, each, rows) for each in running):
                yield f"{source.slot} runs on {running[0].node} without data from {source.node}"
        elif not later and _must_still_run(facts, source, warnings):
            yield f"{source.slot} has not started on another device than {source.node}"


def _has_rows(facts: Facts, run: ContainerRun, rows: set[int]) -> bool:
    mounted = facts.simulation.nodes[run.node].mounted_volumes(run).values()
    missing = rows.difference(*(each.files.rows for each in mounted))
    return all(facts.simulation.oracle.writes[e].volume.name not in run.volumes for e in missing)


def _must_still_run(facts: Facts, run: ContainerRun, warnings: str) -> bool:
    newest = facts.newest.get(deployment_of(run.slot))
    workload = newest and dict(facts.slots(newest)).get(run.slot)
    if workload is None:
        return False
    excuses = {
        Allowance.DRAIN_WARNED: replica_of(run.slot) in warnings,
        Allowance.NOT_VERIFIED: _may_be_paused(facts, newest, workload, facts.now),
        Allowance.FAILED_NOT_AWAITED: facts.has_failed(newest) or is_bad(workload),
    }
    return not facts.is_excused(excuses)


def sole_services(facts: Facts) -> list[ContainerRun]:
    """Return the running services that have no duplicate."""
    counts = Counter(each.slot for each in facts.running())
    return [e for e in facts.running() if e.attempt is None and counts[e.slot] == 1]


def _ran_since(facts: Facts, run: ContainerRun, at: float) -> bool:
    return (run.ended_at or facts.now) >= at - REPORT_DELAY


def known_runs(
    facts: Facts, runs: Iterable[ContainerRun], began_at: float
) -> Iterator[ContainerRun]:
    """Of the containers that contradict a command, yield those that the hub must know of."""
    disturbed = facts.disturbed_since(began_at)
    for run in runs:
        is_settled = run.began_at < facts.now - REPORT_DELAY
        if is_settled and not facts.is_excused({Allowance.STALE_REPORT: run.node in disturbed}):
            yield run
