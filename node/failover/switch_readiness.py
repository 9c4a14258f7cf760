"""Prepares this device for the layout switch that the hub has announced, and says if it is ready.

The device pulls the images of its future replicas, and asks the ``busy`` probes of those that will
stop. It creates no container, because the site still has its old layout.
"""

from collections.abc import Iterator

from msgspec import Struct

from edge.documents import Deployment
from edge.model import ReplicaPlace, conditions
from edge.model.switches import Upcoming
from edge.names import workload_of
from edge.placement import layouts
from edge.runs import dependencies
from node.containers.replica import Blocker, Replica
from node.desired import restart_requests
from node.desired.agent import Agent
from node.desired.restart_requests import PROBE_HOLD, RestartRequest
from node.desired.stages.update_holds import WINDOW_HOLD
from node.rollout import revision_rules


class Preparation(Struct, frozen=True, kw_only=True):
    """What this device needs before a switch."""

    target: Deployment
    replicas: tuple[Replica, ...]
    """Its future replicas."""
    stopping: tuple[ReplicaPlace, ...]
    """The local replicas that will stop."""
    requests: frozenset[RestartRequest]
    """The stops that a busy application may delay."""


def prepare(agent: Agent, notice: Upcoming) -> Preparation | None:
    """Return what the device needs for a switch; None until it has the revision."""
    name = notice.deployment
    target = agent.layouts.revision(name, notice.revision)
    if target is None:
        return None
    places = [
        ReplicaPlace(
            slot=e, deployment=name, workload=workload_of(e), version=target.version, term=1
        )
        for e in notice.slots
    ]
    running = [each for each in agent.revisions.values() if each.name == name]
    local = [each for each in agent.assigned.values() if each.deployment == name]
    versions = {each.version for each in local}
    change = layouts.compare((e for e in running if e.version in versions), target)
    stopping = tuple(each for each in local if each.workload in change.workloads)
    requests = frozenset(
        RestartRequest(each.slot, "update", target.version)
        for each in stopping
        if restart_requests.is_protected(name, each.workload, running)
        if not any(stop.stops(each.slot) for stop in agent.site_stops())
    )
    replicas = agent.build_replicas(places, {(name, target.version): target})
    return Preparation(target=target, replicas=replicas, stopping=stopping, requests=requests)


def find_hold(agent: Agent, preparation: Preparation) -> Blocker | None:
    """Return the first reason why the device is not ready for a switch, or None."""
    return next(_holds(agent, preparation), None)


def _holds(agent: Agent, preparation: Preparation) -> Iterator[Blocker]:
    if not agent.observed.is_complete:
        yield Blocker("starting", "blocks update", "it has yet to list its containers")
    for replica in preparation.replicas:
        yield from _start_holds(agent, replica)
    if not _is_window_open(agent, preparation.target):
        yield WINDOW_HOLD
    for place in preparation.stopping:
        if _is_running_once(agent, place):
            yield Blocker(conditions.BUSY_HOLD, "blocks update", f"the job {place.slot} is running")
    for request in sorted(preparation.requests):
        if hold := agent.restart_holds.get(request, PROBE_HOLD):
            yield hold


def _start_holds(agent: Agent, replica: Replica) -> Iterator[Blocker]:
    if not agent.observed.has_images(replica, agent.facts.architecture):
        yield Blocker("image", "blocks update", f"pulling the image of {replica.slot}")
    for hold in replica.holds:
        if hold.effect == "blocks start" and hold.code != conditions.STOP_HOLD:
            yield Blocker(hold.code, "blocks update", f"{replica.slot} is {hold.reason}")


def _is_window_open(agent: Agent, target: Deployment) -> bool:
    gates = agent.rollouts.revision_change_conditions()
    own = agent.ledger.site_revisions.get(target.name)
    if target.name in gates.held:
        return True  # the operator has chosen the moment
    if not target.fallback or own is None or layouts.spans_sites(own, target):
        return True  # the hub opens a joint switch in the window of any of its sites
    return any(
        revision_rules.is_site_window_open(target.rollout, gates.at, member.name, gates.site)
        for member in agent.ledger.plan_members
    )


def _is_running_once(agent: Agent, place: ReplicaPlace) -> bool:
    """Return whether a run-once job, such as a migration, is in the middle of its run."""
    signed = agent.revisions.get((place.deployment, place.version))
    is_once = signed and dependencies.is_run_once_job(place.workload, signed.workloads_by_name)
    return bool(is_once) and any(
        e.slot == place.slot and e.is_running for e in agent.observed.containers
    )
