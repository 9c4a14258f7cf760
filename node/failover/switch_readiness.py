"""Says whether this device is ready for the layout switch that the hub has announced."""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.model import ReplicaPlace, conditions
from edge.placement import layouts
from edge.runs import dependencies
from node.containers.replica import Blocker, Replica
from node.desired.agent import Agent
from node.desired.restart_requests import PROBE_HOLD
from node.desired.stages.update_holds import window_hold
from node.desired.switch_preparation import Preparation


def find_hold(agent: Agent, preparation: Preparation) -> Blocker | None:
    """Return the first reason why the device is not ready for a switch, or None."""
    return next(_holds(agent, preparation), None)


def _holds(agent: Agent, preparation: Preparation) -> Iterator[Blocker]:
    if not agent.observed.is_complete:
        yield Blocker("starting", "blocks update", "it has yet to list its containers")
    for replica in preparation.replicas:
        yield from _start_holds(agent, replica)
    if not _is_window_open(agent, preparation.target):
        yield window_hold(agent.rollouts.verified_time())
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
    members = agent.ledger.plan_members
    return any(agent.rollouts.is_window_open(target.rollout, each.name) for each in members)


def _is_running_once(agent: Agent, place: ReplicaPlace) -> bool:
    """Return whether a run-once job, such as a migration, is in the middle of its run."""
    signed = agent.revisions.get((place.deployment, place.version))
    is_once = signed and dependencies.is_run_once_job(place.workload, signed.workloads_by_name)
    return bool(is_once) and any(
        e.slot == place.slot and e.is_running for e in agent.observed.containers
    )
