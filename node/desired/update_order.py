"""Update order: a replica keeps its revision until its dependencies (``needs``) have the new one.

Meanwhile it stays an ordinary replica of the old revision: it gets traffic and health checks, and
restarts after a crash or a power cut. If a dependency never becomes ready, there is nothing to roll
back.

Rollbacks never wait for a dependency. Run-once jobs have nothing to keep running, so they take the
new revision at once and wait in `node.reconcile.start_order`, as new replicas do.
`node.desired.site_needs` has the rules for dependencies on other devices.
"""

from collections.abc import Container, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload, conditions
from edge.placement import slot_kinds
from edge.placement.ports import any_conflict
from edge.runs import dependencies
from edge.runs.dependencies import Condition
from node.containers.replica import Blocker
from node.desired.observed import ObservedState
from node.desired.resolved import ReplicaRevision
from node.rollout.limits import AssignedReplicas
lazy from node.desired.site_needs import SiteReadiness

ROLLBACK_HOLD = Blocker("needs", "blocks update", "waiting for its dependants to roll back")


def dependency_hold(
    before: ReplicaRevision,
    after: ReplicaRevision,
    places: AssignedReplicas,
    observed: ObservedState,
    site: SiteReadiness | None,
) -> Blocker | None:
    """Return why a replica's change from ``before`` to ``after`` must wait for others, or None.

    An update waits until the workloads that it needs are ready, and until its new host ports are
    free. A healthy replica's rollback waits while dependants at the site still use its revision.
    ``places`` has all local replicas at their new revisions, and ``site`` the state of the replicas
    on other devices.
    """
    place = after.place
    old = before.deployment
    new = after.deployment
    if before.version == place.version or old is None or new is None:
        return None
    if before.version > place.version:
        is_healthy = observed.healthy_revision(place.slot) == before.version
        return (
            ROLLBACK_HOLD if is_healthy and site and site.is_in_use(old, place.workload) else None
        )
    workloads = new.workloads_by_name
    own = after.workload
    previous = before.workload
    if own is None or previous is None or dependencies.is_run_once_job(own.name, workloads):
        return None
    local = {each.workload for each in places.values() if each.deployment == new.name}
    if hold := port_hold(before, after, places):
        return hold
    frees_port = dependencies.is_port_wanted_by_dependency(
        previous.ports, own.name, workloads, local
    )
    if frees_port or _leaves_strict_while_down(place.slot, previous, own, observed):
        return None
    needs = _local_needs(own, workloads)
    unready = (e.name for e, outcome in needs if not _is_ready(e, outcome, new, places, observed))
    awaited = next(unready, "")
    if own.site_needs and not awaited:
        awaited = site.awaited_by_update(new, own) if site else own.site_needs[0]
    reason = f"revision {place.version} is waiting for {awaited}"
    return Blocker("needs", "blocks update", reason) if awaited else None


def _leaves_strict_while_down(
    slot: str, old: Workload, new: Workload, observed: ObservedState
) -> bool:
    """Return whether a replica that does not run would wait in a revision that needs a lease.

    Its whole group would need that lease, and so its dependencies might never start.
    """
    is_alive = any(each.slot == slot and each.is_alive for each in observed.containers)
    return old.failover == "strict" != new.failover and observed.is_complete and not is_alive


def without_hardware_waits(observed: ObservedState, dependant: ReplicaRevision) -> ObservedState:
    """Return the observed state, with replicas that wait for missing hardware shown as healthy.

    This is for an update that leaves the healthy replica ``dependant`` running. Otherwise one
    dependency with an unplugged device would block that update, and all that wait for it. If
    ``dependant`` is not healthy, the state is returned unchanged.
    """
    if observed.healthy_revision(dependant.place.slot) != dependant.version:
        return observed
    statuses = (
        replace(e, state="running", healthy=True) if conditions.find(e, conditions.HARDWARE) else e
        for e in observed.statuses
    )
    return replace(observed, statuses=tuple(statuses))


def port_hold(
    before: ReplicaRevision, after: ReplicaRevision, places: AssignedReplicas
) -> Blocker | None:
    """Return a hold if an update adds a host port that another local workload keeps, or None."""
    old = before.deployment
    new = after.deployment
    if old is None or new is None or old.version >= new.version:
        return None
    own = after.workload
    if own is None or before.workload is None:
        return None
    if dependencies.is_run_once_job(own.name, new.workloads_by_name):
        return None
    local = {each.workload for each in places.values() if each.deployment == new.name}
    holder = _port_holder(own, old, new, local)
    reason = f"revision {new.version} needs a host port that {holder} keeps"
    return Blocker("needs", "blocks update", reason) if holder else None


def _port_holder(own: Workload, old: Deployment, new: Deployment, local: Container[str]) -> str:
    """Return the name of a workload that has a host port which the updated workload ``own`` adds.

    ``local`` names the workloads on this device; only those count. The other workload must have the
    port in both the ``old`` and the ``new`` revision. Return "" if there is none.
    """
    added = [each for each in own.ports if each not in old.workloads_by_name[own.name].ports]
    for other in new.workloads:
        previous = old.workloads_by_name.get(other.name)
        if previous is None or other is own or other.name not in local:
            continue
        if any_conflict(added, previous.ports) and any_conflict(added, other.ports):
            return other.name
    return ""


def _local_needs(
    own: Workload, workloads: Mapping[str, Workload]
) -> list[tuple[Workload, Condition]]:
    """Return the workloads on this device that must be ready before a workload is updated."""
    needs = map(dependencies.parse_dependency, own.needs)
    needed = ((workloads.get(each.workload), each.outcome) for each in needs)
    active = [(e, condition) for e, condition in needed if e and slot_kinds.is_active(e)]
    # `node.runs` orders the steps of a workflow.
    return [(each, condition) for each, condition in active if not (own.run and each.run)]


def _is_ready(
    needed: Workload,
    condition: Condition,
    deployment: Deployment,
    places: Mapping[str, ReplicaPlace],
    observed: ObservedState,
) -> bool:
    """Return whether all local replicas of a workload meet a condition in a revision."""
    key = (deployment.name, needed.name)
    statuses = {e.slot: e for e in observed.statuses}
    running = {each.slot for each in observed.containers if each.is_running}
    local = [each for each in places.values() if (each.deployment, each.workload) == key]
    # A replica that the revision removes is never updated, and stays until the rollout is over.
    local = [each for each in local if slot_kinds.workload_has_replica(needed, each.slot)]
    return bool(local) and all(
        (status := statuses.get(place.slot)) is not None
        and place.version == status.version >= deployment.version
        and dependencies.is_condition_met(
            condition, needed, status, is_running=place.slot in running
        )
        for place in local
    )
