"""Checks that a command which exits with 0 has had its effect on the containers and the data.

The hub's view of a device lags during a fault, so only undisturbed devices prove a command wrong.
"""

from collections import Counter
from collections.abc import Iterator

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, replica_of, workload_of
from edge.sim.device.runtime import ContainerRun
from tests.sim.combined.convergence import with_dependencies
from tests.sim.combined.edgectl import Process
from tests.sim.combined.facts import Facts, is_bad, may_have_paused
from tests.sim.combined.succession import is_same_replica

REPORT_DELAY = 3.0
"""Seconds by which the hub's view of an undisturbed device may lag."""


def check_deployed(
    facts: Facts, revision: Deployment, process: Process, changed_site: str = ""
) -> Iterator[str]:
    """Every service has been healthy in this revision, and every run-once job has succeeded."""
    began_at = process.began_at
    disturbed = facts.disturbed_since(began_at)
    for slot, workload in facts.slots(revision):
        if facts.stops.was_stopped(slot, facts.site_of_slot(slot), began_at - REPORT_DELAY):
            continue
        runs = [each for each in facts.runs(revision.name) if each.slot == slot]
        current = [each for each in runs if facts.has_content(each, workload)]
        allowed = facts.allowed_devices(slot, workload)
        if workload.run:
            is_met = workload.run.at or workload.needs or any(e.exit_code == 0 for e in current)
        else:
            recent = (e for e in current if _ran_since(facts, e, began_at) or e.node in disturbed)
            is_met = any(map(facts.was_ready, recent))
        if is_met or ("@" in slot and not allowed <= facts.schedulable_devices() - disturbed):
            continue
        if _may_be_paused(facts, revision, workload, began_at) and (
            "not verified" in process.output or any(map(facts.was_ready, current))
        ):
            continue  # docs/guides/deploy.md#operating-hours
        if workload.site_needs:  # it counts as offline while a dependency is
            sites = {facts.devices[each].site for each in allowed}
            allowed = {name for name, each in facts.devices.items() if each.site in sites}
        offline = {facts.devices[each].site for each in allowed & disturbed}
        if (facts.fallback(revision) and offline) or (changed_site and offline - {changed_site}):
            continue  # a staged rollout waits for no offline device, and a hold only at its site
        if not workload.run and _fails_with_both_revisions(facts, revision, runs):
            continue  # `deploy` only warns (docs/guides/rollouts.md)
        is_partial = "partly deployed" in process.output
        if is_partial and _needs_failing_service(facts, revision, workload, allowed):
            continue
        yield f"{slot} has not been healthy in revision {revision.version}"


def check_exclusive(facts: Facts, revision: Deployment, process: Process) -> Iterator[str]:
    """The output says so if a ``strict`` replica still has a container without a lease."""
    if "not yet exclusive" in process.output.lower():
        return
    strict = {slot for slot, each in facts.slots(revision) if each.failover == "strict"}
    for run in facts.running():
        if run.slot in strict and not run.is_strict and run.started_in < revision.version:
            yield f"{run.slot} runs on {run.node} without a lease"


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
    for run in _settled_runs(facts, began_at):
        if run.slot.startswith(name) and run.slot not in kept:
            yield f"{run.slot} still runs on {run.node}"


def check_rotated(facts: Facts, name: str, index: int, began_at: float) -> Iterator[str]:
    for run in _settled_runs(facts, began_at):
        used = facts.secret_names(deployment_of(run.slot), facts.workload(run), run.node)
        is_user = name in used and run.attempt is None
        if is_user and not run.was_stopped and not facts.has_secret_value(run, name, index):
            yield f"{run.slot} has an old secret on {run.node}"


def check_drained(facts: Facts, device: str, began_at: float) -> Iterator[str]:
    for run in _settled_runs(facts, began_at):
        if run.node == device:
            yield f"{run.slot} still runs on {device}"


def check_moved(facts: Facts, slot: str, device: str, began_at: float) -> Iterator[str]:
    runs = (each for each in facts.runs(deployment_of(slot)) if each.slot == slot)
    has_arrived = any(each.node == device and _ran_since(facts, each, began_at) for each in runs)
    newest = facts.newest.get(deployment_of(slot))
    workload = newest and newest.workloads_by_name.get(workload_of(slot))
    if workload and _may_be_paused(facts, newest, workload, began_at):
        return
    if facts.stops.was_stopped(slot, facts.site_of_slot(slot), began_at):
        return
    if not has_arrived and device not in facts.disturbed_since(began_at):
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
        elif (
            not later and replica_of(source.slot) not in warnings and _must_still_run(facts, source)
        ):
            yield f"{source.slot} has not started on another device than {source.node}"


def _has_rows(facts: Facts, run: ContainerRun, rows: set[int]) -> bool:
    mounted = facts.simulation.nodes[run.node].mounted_volumes(run).values()
    missing = rows.difference(*(each.files.rows for each in mounted))
    return all(facts.simulation.oracle.writes[e].volume.name not in run.volumes for e in missing)


def _must_still_run(facts: Facts, run: ContainerRun) -> bool:
    newest = facts.newest.get(deployment_of(run.slot))
    if newest is None or "@" in run.slot or facts.has_failed(newest):
        return False
    workload = dict(facts.slots(newest)).get(run.slot)
    if workload is None or is_bad(workload):  # a drain waits only for replicas that were healthy
        return False
    return not _may_be_paused(facts, newest, workload, facts.now)


def sole_services(facts: Facts) -> list[ContainerRun]:
    """Return the running services that have no duplicate."""
    counts = Counter(each.slot for each in facts.running())
    return [e for e in facts.running() if e.attempt is None and counts[e.slot] == 1]


def _ran_since(facts: Facts, run: ContainerRun, at: float) -> bool:
    return (run.ended_at or facts.now) >= at - REPORT_DELAY


def _settled_runs(facts: Facts, began_at: float) -> Iterator[ContainerRun]:
    """Yield the running containers that the hub must know of."""
    disturbed = facts.disturbed_since(began_at)
    for run in facts.running():
        if run.node not in disturbed and run.began_at < facts.now - REPORT_DELAY:
            yield run
