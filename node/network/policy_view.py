"""Chooses the revisions from which this device takes service names, ports and network policy.

An older revision counts while this device runs it, or a neighbour has recorded that it does. The
revision numbers in the hub's failover plan never count. A revision without a rollout replaces all
others at once, except that removed workloads stay while their containers stop in order.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import deployment_of, workload_of
from edge.placement import slot_kinds
from edge.placement.replica_revisions import is_outgoing
from edge.rollout.replacement import can_keep_container
from edge.runs import dependencies
from edge.services import mixed_revisions
from node.desired.agent import Agent

RunningRevisions = dict[str, set[int]]
"""Workload name → the revision numbers of its replicas."""


class PolicyView(Struct, frozen=True, kw_only=True):
    """The revisions from which service names, ports and network policy are computed."""

    newest: Mapping[str, Deployment] = {}
    deployments: Mapping[str, Deployment] = {}
    """The newest revisions, merged with the older ones that are in use."""
    outdated: frozenset[tuple[str, str]] = frozenset()
    """The deployment and name of each workload that runs an older revision on this device."""

    def for_caller(self, deployment: str, workload: str) -> Mapping[str, Deployment]:
        """Return the deployments from which a local workload's network policy is computed.

        During a rollout, the rules of the old and the new revision are normally merged. A workload
        that is already updated gets only the new rules, so that a canary is tested with its final
        policy.
        """
        is_merged = self.deployments.get(deployment) is not self.newest.get(deployment)
        if not is_merged or (deployment, workload) in self.outdated:
            return self.deployments
        return {**self.deployments, deployment: self.newest[deployment]}


def build_view(agent: Agent) -> PolicyView:
    newest = dict(agent.ledger.site_revisions.items())
    newest |= _with_stopping_workloads(agent)
    deployments = dict(newest)
    outdated = set[tuple[str, str]]()
    local = _group(_local_revisions(agent))
    recorded = _group(agent.site_decision.ownership.recorded.items())
    for name, revision in newest.items():
        if revision.fallback:
            own = local.get(name, {})
            deployments[name] = _merge(agent, revision, own, recorded.get(name, {}))
            outdated.update((name, each) for each in own if min(own[each]) < revision.version)
    return PolicyView(newest=newest, deployments=deployments, outdated=frozenset(outdated))


def _with_stopping_workloads(agent: Agent) -> dict[str, Deployment]:
    """Return the deployments whose removed workloads still run here, with those workloads added.

    A dependant must reach what it needs until it has stopped, also after a deletion.
    """
    ledger = agent.ledger
    extended = {}
    for container in agent.observed.containers:
        old = agent.observed.revisions.get(container.id)
        newest = ledger.site_revisions.get(container.deployment)
        if old is None or old is newest or not container.is_alive:
            continue
        if not dependencies.has_needs(old.workloads):
            continue
        if newest is None and old.name in ledger.deleted_at:
            extended[old.name] = old
        elif newest and not newest.fallback and newest.scope == old.scope:
            active = [each for each in newest.workloads if slot_kinds.is_active(each)]
            taken = {name for each in active for name in (each.name, *each.aliases)}
            if container.workload not in taken:
                removed = {each.name: each for each in old.workloads if each.name not in taken}
                workloads = {**newest.workloads_by_name, **removed}
                extended[old.name] = replace(newest, workloads=tuple(workloads.values()))
    return extended


def _merge(
    agent: Agent, newest: Deployment, local: RunningRevisions, recorded: RunningRevisions
) -> Deployment:
    plan = agent.ledger.plan
    routes = (service for each in plan.doors for service in each.services) if plan else ()
    routed = {each.partition("/")[2] for each in routes if deployment_of(each) == newest.name}
    # A gateway needs the route to a removed service. Both ends of it check their own replicas.
    remote = {each: {newest.fallback} for each in routed - newest.workloads_by_name.keys()}
    remote |= recorded
    here = set[int]().union(*local.values())
    versions = (each for each in here.union(*remote.values()) if is_outgoing(each, newest))
    stored = (agent.revisions.get((newest.name, each)) for each in versions)
    older = [each for each in stored if each and each.scope == newest.scope]
    if not older:
        return newest
    # A local caller may need any service of its revision, also one of which there is no record.
    names = (each.name for revision in older for each in revision.workloads)
    running = {each: here.union(remote.get(each, ())) for each in names} | local
    slots = (each.slot for each in agent.ledger.plan_slots)
    planned = (workload_of(each) for each in slots if deployment_of(each) == newest.name)
    return mixed_revisions.merge_revisions(newest, older, running, {*local, *planned, *routed})


def _local_revisions(agent: Agent) -> Iterator[tuple[str, int]]:
    """Yield (replica ID, revision) for the assigned replicas and the old containers still running.

    An old container's label shows only the revision that created it. Later revisions may have kept
    that container unchanged, and their network policy applies to it. So it counts as running the
    rollback target.
    """
    yield from ((slot, each.version) for slot, each in agent.assigned.items())
    previous = {each.slot: each.version for each in agent.rollback_targets()}
    for container in agent.observed.containers:
        newest = agent.ledger.site_revisions.get(container.deployment)
        if not (newest and container.is_running and is_outgoing(container.version, newest)):
            continue
        slot = container.slot
        if container.attempt or slot not in agent.assigned:
            yield slot, max(container.version, newest.fallback)
        elif before := agent.revisions.get((newest.name, previous.get(slot, 0))):
            old = before.workloads_by_name.get(container.workload)
            new = newest.workloads_by_name.get(container.workload)
            if old and new and not can_keep_container(old, new):
                yield slot, before.version


def _group(replicas: Iterable[tuple[str, int]]) -> dict[str, RunningRevisions]:
    """Group replica IDs and their revisions by deployment."""
    grouped: dict[str, RunningRevisions] = {}
    for slot, version in replicas:
        workloads = grouped.setdefault(deployment_of(slot), {})
        workloads.setdefault(workload_of(slot), set()).add(version)
    return grouped
