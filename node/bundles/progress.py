"""Derives a device's progress with a bundle from the status of its replicas."""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from edge.documents import Report
from edge.model import ReplicaPlace, ReplicaStatus
from edge.model.conditions import has_passed
from node.bundles import messages
from node.bundles.messages import DeviceState
from node.containers.actions import required_pulls
from node.containers.replica import backup_helpers
from node.desired.agent import Agent

FINAL_STATES = frozenset({"updated", "failed", "refused"})
_BY_PRIORITY: tuple[DeviceState, ...] = ("updating", "waiting", "failed")


def device_state(agent: Agent, statuses: Iterable[ReplicaStatus]) -> DeviceState:
    """Return the state of the replica that is furthest from the end of its update."""
    moved = agent.site_decision.ownership.others
    by_slot = {each.slot: each for each in statuses}
    places = (each for each in agent.rollouts.targets if each.slot not in moved)
    states = {_replica_state(place, by_slot.get(place.slot), agent) for place in places}
    return next((each for each in _BY_PRIORITY if each in states), "updated")


def _replica_state(place: ReplicaPlace, status: ReplicaStatus | None, agent: Agent) -> DeviceState:
    rollouts = agent.rollouts
    key = (place.deployment, place.version)
    assigned = agent.assigned_revision(place.slot)
    is_working = status is not None and status.version == assigned and _is_working(status, agent)
    update = agent.disruptive_updates.get(place.slot)  # still listed after it was permitted
    is_switching = update is not None and update.version != assigned
    if assigned == place.version and _keeps_failing(place, agent):
        return "failed"  # even if it is healthy between two crashes
    if assigned == place.version and is_working and not is_switching:
        return "updated"
    has_failed_here = any((e.deployment, e.version) == key for e in rollouts.failures())
    if key in agent.intake.rejected_revisions or (has_failed_here and assigned == place.version):
        return "failed"  # there is no revision to roll back to
    newest = agent.ledger.site_revisions.get(place.deployment)
    is_aborted = newest is not None and rollouts.revision_change_conditions().is_aborted(newest)
    has_failed = has_failed_here or is_aborted or rollouts.proofs.any_device_reported_failure(*key)
    if is_switching or assigned == place.version:
        return "updating"
    if not has_failed:
        return "waiting"
    return "failed" if is_working or not assigned else "updating"


def _keeps_failing(place: ReplicaPlace, agent: Agent) -> bool:
    """Return whether a revision is in a crash loop, or has failed its bake time and not passed."""
    bake = agent.rollouts.bake
    loop = agent.rollouts.crash_loops.reported.get(place.slot)
    if loop is not None and loop.version == place.version:
        return True
    key = (place.slot, place.version)
    return bake.has_failed(*key) and not bake.has_passed(*key)


def _is_working(status: ReplicaStatus, agent: Agent) -> bool:
    if status.state in {"ready", "done"}:  # a job
        return True
    return status.healthy and not agent.rollouts.bake.baking_revision(status.slot)


def lacks_standby_images(agent: Agent) -> bool:
    """Return whether this device still lacks an image for a standby replica or for backups."""
    architecture = agent.facts.architecture
    standbys = agent.standby_replicas()
    helpers = backup_helpers((*agent.replicas(), *standbys))
    wanted = (required_pulls(each, architecture) for each in (*standbys, *helpers))
    return not all(map(agent.observed.images.issuperset, wanted))


def without_crash_loops(report: Report) -> Report:
    """Drop the failures of revisions that passed their bake time, so they start no rollback."""
    passed = {(each.slot, each.version) for each in report.replicas if has_passed(each)}
    failures = tuple(e for e in report.failures if (e.slot, e.version) not in passed)
    return replace(report, failures=failures)


def results_digest(report: Report) -> bytes:
    """Return a digest of the passed and failed revisions in a report; b"" if there are none."""
    passed = sorted({(e.deployment, e.version) for e in report.replicas if has_passed(e)})
    failed = sorted({(e.deployment, e.version) for e in without_crash_loops(report).failures})
    return messages.digest(msgspec.msgpack.encode((passed, failed))) if passed or failed else b""
