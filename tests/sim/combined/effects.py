"""Checks that a command which exits with 0 has had its effect on the containers and the data.

The hub's view of a device lags during a fault, so only undisturbed devices prove a command wrong.
"""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.names import deployment_of
from edge.sim.device.runtime import ContainerRun
from tests.sim.combined.facts import Facts, is_bad

REPORT_DELAY = 3.0
"""Seconds by which the hub's view of an undisturbed device may lag."""


def check_deployed(facts: Facts, revision: Deployment, began_at: float) -> Iterator[str]:
    """Every service has been healthy in this revision, and every run-once job has succeeded."""
    disturbed = facts.disturbed_since(began_at)
    for slot, workload in facts.slots(revision):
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
        if workload.site_needs:  # it counts as offline while a dependency is
            sites = {facts.devices[each].site for each in allowed}
            allowed = {name for name, each in facts.devices.items() if each.site in sites}
        if facts.fallback(revision) and allowed & disturbed:
            continue  # a staged rollout does not wait for offline devices
        if not workload.run and _fails_with_both_revisions(facts, revision, runs):
            continue  # `deploy` only warns (docs/guides/rollouts.md)
        yield f"{slot} has not been healthy in revision {revision.version}"


def _fails_with_both_revisions(
    facts: Facts, revision: Deployment, runs: list[ContainerRun]
) -> bool:
    """Return whether one device has run a faulty program in a revision and its rollback target."""
    bad = [each for each in runs if is_bad(facts.workload(each))]
    devices = {each.node for each in bad if each.version == revision.fallback}
    return any(each.version == revision.version and each.node in devices for each in bad)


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
    if not has_arrived and device not in facts.disturbed_since(began_at):
        yield f"{slot} does not run on {device}"


def check_data_followed(facts: Facts, rows: dict[str, set[int]], device: str) -> Iterator[str]:
    """The replicas that have left a device have the rows that they had there."""
    for slot, before in rows.items():
        runs = [each for each in facts.running() if each.slot == slot and each.node != device]
        if runs and not any(
            before <= facts.simulation.nodes[e.node].storage.all_rows() for e in runs
        ):
            yield f"{slot} runs on {runs[0].node} without its data from {device}"


def mounted_rows(facts: Facts, device: str) -> dict[str, set[int]]:
    """Return the rows of each service on a device that is its only instance, and can move."""
    node = facts.simulation.nodes[device]
    elsewhere = {each.slot for each in facts.running() if each.node != device}
    return {
        run.slot: {row for each in node.mounted_volumes(run).values() for row in each.files.rows}
        for run in node.containers.running.values()
        if run.attempt is None and run.slot not in elsewhere
    }


def _ran_since(facts: Facts, run: ContainerRun, at: float) -> bool:
    return (run.ended_at or facts.now) >= at - REPORT_DELAY


def _settled_runs(facts: Facts, began_at: float) -> Iterator[ContainerRun]:
    """Yield the running containers that the hub must know of."""
    disturbed = facts.disturbed_since(began_at)
    for run in facts.running():
        if run.node not in disturbed and run.began_at < facts.now - REPORT_DELAY:
            yield run
