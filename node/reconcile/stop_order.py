"""Stop order: a workload gets its stop signal only after the workloads that need it have ended.

It applies to every stop that leaves a replica without a container, whatever the cause: a deletion,
a move, operating hours or a shutdown. Only the dependants that stop too are awaited, on this device
and on the others of the site. `dependencies.stop_waits` limits the wait for each. A container that
is replaced waits for the dependants that `node.reconcile.holds` stops for that reason.

The replica keeps its connections and its lease meanwhile. It does not wait if its lease has
expired, if it fills the disk, or if it has lost its leadership.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES
from edge.model import Workload
from edge.placement import slot_kinds
from edge.runs import dependencies
from node.containers.actions import Stop
from node.containers.replica import Container, Replica
from node.desired import active_hours
from node.desired.observed import ObservedState
from node.reconcile.planner import ActionChain, ReconcilePlan

URGENT_HOLDS = frozenset({"evicted", "handover"})
POLL_INTERVAL = 0.25
"""Seconds between passes during a wait, because no event reports the end of a remote container."""


class StopOrderInput(Struct, frozen=True, kw_only=True):
    """The state of the device and its site in one reconcile pass."""

    observed: ObservedState
    """The containers of this pass, with the backends of the last one."""
    replicas: Mapping[str, Replica]
    """The desired replicas with their holds, by `Replica.key`."""
    leased: AbstractSet[str] = frozenset()
    departing: AbstractSet[str] = frozenset()
    """The local replicas that a drain or a handover is about to stop."""
    elsewhere: Mapping[str, bool] = {}
    """See `Agent.dependants_elsewhere`."""
    newest: Mapping[str, Deployment] = {}
    site_stops: Sequence[SiteStop] = ()
    wall: float | None = None


class StopOrder(Struct):
    """Delays the stops of a plan until the dependants have ended."""

    waiting: frozenset[str] = frozenset()
    """The replicas whose stop the last pass has delayed."""
    _since: Mapping[str, float] = field(default_factory=dict)
    """`ActionChain.key` → when its stop was first planned."""

    def apply(self, plan: ReconcilePlan, inputs: StopOrderInput, now: float) -> ReconcilePlan:
        """Return the plan without the stops that must wait."""
        stopped = {chain.key: _stopped_containers(chain, inputs) for chain in plan.chains}
        self._since = {key: self._since.get(key, now) for key in stopped if stopped[key]}
        ending = {*inputs.observed.busy, *inputs.departing}
        ending.update(each.slot for containers in stopped.values() for each in containers)
        delayed: dict[str, list[Container]] = {}
        reasons: dict[str, str] = {}
        held = {each.slot for each in inputs.replicas.values() if _stops_for_dependency(each)}
        for key, since in self._since.items():
            container = stopped[key][0]
            replica = inputs.replicas.get(key)
            if not _may_wait(replica, container, inputs):
                continue
            if replica and not replica.hold("stops"):
                awaited = _held_dependants(container, held, now - since, inputs)
            else:
                awaited = _awaited_dependants(container, ending, now - since, inputs)
            if name := next(awaited, ""):
                delayed[key] = stopped[key]
                reasons[container.slot] = f"waiting for {name} to stop"
        self.waiting = frozenset(reasons)
        if not delayed:
            return plan
        names = {each.name for containers in delayed.values() for each in containers}
        return replace(
            plan,
            chains=tuple(each for each in plan.chains if each.key not in delayed),
            statuses=tuple(replace(e, reason=reasons.get(e.slot, e.reason)) for e in plan.statuses),
            backends=plan.backends | (names & inputs.observed.backends),
            wake_at=min(now + POLL_INTERVAL, plan.wake_at or float("inf")),
        )


def _stopped_containers(chain: ActionChain, inputs: StopOrderInput) -> list[Container]:
    stops = (each for each in chain.actions if isinstance(each, Stop) and not each.is_immediate)
    ids = {each.container for each in stops}
    return [each for each in inputs.observed.containers if each.id in ids] if ids else []


def _may_wait(replica: Replica | None, container: Container, inputs: StopOrderInput) -> bool:
    """Return whether a stop can wait, because it is not urgent."""
    revision = inputs.observed.revisions.get(container.id)
    workload = revision.workloads_by_name.get(container.workload) if revision else None
    if workload is None or (workload.failover == "strict" and container.slot not in inputs.leased):
        return False
    if replica is None:
        return True
    codes = {each.code for each in replica.holds if each.effect == "stops"}
    return codes.isdisjoint(URGENT_HOLDS)


def _stops_for_dependency(replica: Replica) -> bool:
    return any(each.code == "needs" and each.effect == "stops" for each in replica.holds)


def _held_dependants(
    container: Container, held: Collection[str], waited: float, inputs: StopOrderInput
) -> Iterator[str]:
    """Yield the workloads that need a container, and that are stopping for its replacement."""
    revision = inputs.observed.revisions[container.id]
    limits = dependencies.stop_waits(revision.workloads_by_name, container.workload)
    for each in inputs.observed.containers:
        is_stopping = each.deployment == revision.name and each.slot in held and each.is_alive
        if is_stopping and waited < limits.get(each.workload, 0.0):
            yield each.workload


def _awaited_dependants(
    container: Container, ending: Collection[str], waited: float, inputs: StopOrderInput
) -> Iterator[str]:
    """Yield the workloads that need a container, and that still run although they are to stop."""
    revision = inputs.observed.revisions[container.id]
    workloads = revision.workloads_by_name
    local = [e for e in inputs.observed.containers if e.deployment == revision.name and e.is_alive]
    for name, limit in dependencies.stop_waits(workloads, container.workload).items():
        # One entry for each place where it runs, which is true if it is known to stop there.
        running = [each.slot in ending for each in local if each.workload == name]
        if (is_ending := inputs.elsewhere.get(f"{revision.name}/{name}")) is not None:
            running.append(is_ending)
        if not running or waited >= limit:
            continue
        if any(running) or _must_stop(revision.name, workloads[name], inputs):
            yield name


def _must_stop(deployment: str, workload: Workload, inputs: StopOrderInput) -> bool:
    """Return whether the signed documents stop a workload, whose device may not know that yet."""
    revision = inputs.newest.get(deployment)
    newest = revision.workloads_by_name.get(workload.name) if revision else None
    if revision is None or newest is None or not slot_kinds.is_active(newest):
        return True
    own = (e for e in inputs.site_stops if e.name == deployment and e.applies_to(revision.version))
    if any(e.includes(workload.name) and (workload.every or e.site == ALL_SITES) for e in own):
        return True
    return active_hours.are_over(workload.hours, inputs.wall)
