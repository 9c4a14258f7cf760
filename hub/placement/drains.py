"""Decides which replicas of a drained device its neighbours take over by themselves.

- A failover-enabled replica is handed over within its site without downtime: a neighbour takes it
  with the next term (takeover counter), and the drained device stops once that replica is healthy.
  The hub then adopts the higher term (`hub.placement.takeovers`).
- That neighbour must be online, have the site's failover plan, and pass the placement filters. If
  there is none, or if the hand-over times out, the hub moves the replica itself.
- If the drain moves data too, the scheduler places the replica (`edge.placement.data_moves`).
- If a rollout is about to remove a replica, this module chooses the neighbour. The scheduler knows
  only the newest revision, which lacks that replica.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct, field

from edge import placement
from edge.documents import Deployment, Plan, schemas
from edge.names import NodeName, Slot, deployment_of, workload_of
from edge.placement import Ask, Load, colocation, data_moves, volumes
from edge.placement.replica_revisions import RevisionsByKey, replica_spec
from hub.fleet import devices
from hub.fleet.devices import DeviceStatus
from hub.fleet.lapsed_revisions import LapsedRevisions
from hub.placement import moves

REPLICA_HANDOVER_TIMEOUT = 120.0
"""Seconds that a drain waits for another device to take over a replica; a few usually suffice."""


class DrainInput(Struct, frozen=True, kw_only=True):
    """The input for deciding how the replicas of drained devices are moved."""

    statuses: Mapping[NodeName, DeviceStatus]
    deployments: Mapping[str, Deployment]
    outgoing: RevisionsByKey = field(default_factory=dict)
    """The old revisions that replicas keep until a rollout reaches them."""
    holders: Mapping[Slot, NodeName]
    sealed: Mapping[str, frozenset[str]]
    """The names of the secrets that each device can decrypt, by device ID."""
    plans: Mapping[str, Plan]
    """The latest failover plan of each site."""
    drained_at: Mapping[str, float]
    """When each device's settings, such as a drain, were last signed; Unix time by device ID."""
    lapsed: LapsedRevisions


def replicas_drained_by_peers(inputs: DrainInput, now: float) -> frozenset[Slot]:
    """Return the replicas on drained devices that neighbours, not the hub, will move."""
    draining = {name for name, each in inputs.statuses.items() if _is_draining(inputs, each, now)}
    if not draining:
        return frozenset()
    loads = _loads(inputs, inputs.holders)
    slots = {slot: name for slot, name in inputs.holders.items() if name in draining}
    taken = {s for s in slots if _has_successor(inputs, loads, s, inputs.statuses[slots[s]])}
    # A job waits until it is known which neighbour has its service.
    services = {(deployment_of(s), workload_of(s), slots[s]) for s in taken}
    for slot, name in slots.items():
        spec = _spec_for(inputs, slot, inputs.statuses[name])
        if spec and moves.may_job_move_to_shared_volume(spec, slot, inputs.statuses[name]):
            followed = volumes.services_sharing_volume(spec[0].workloads, spec[1])
            if any((spec[0].name, each.name, name) in services for each in followed):
                taken.add(slot)
            else:
                taken.discard(slot)
    return frozenset(taken)


def targets_of_removed_replicas(
    inputs: DrainInput, places: Mapping[Slot, NodeName]
) -> dict[Slot, NodeName]:
    """Choose a neighbour for each replica that is on a drained device and that a rollout removes.

    The replica must keep running until the rollout reaches it. The scheduler does not place it,
    because the newest revision lacks it. ``places`` has the scheduler's result for all other
    replicas, which is needed to find a neighbour with room.
    """
    drained = {name for name, each in inputs.statuses.items() if each.scheduling == "drained"}
    if not (drained and inputs.outgoing):
        return {}
    loads = _loads(inputs, places)
    removed = list(_removed_replicas(inputs))
    for slot, spec, holder in removed:
        loads.setdefault(holder.name, Load()).add(slot, spec[1])
    targets: dict[Slot, NodeName] = {}
    for slot, spec, holder in removed:
        if holder.name not in drained or slot in targets or "@" in slot:
            continue
        needs = schemas.required_schema(spec[0])
        ask = placement.ask(*spec, needs, colocation.replica_number(slot))
        if target := min(_suitable_neighbours(inputs, loads, ask, holder), default=None):
            for member, request in colocation.colocated_replicas(ask, slot):
                targets[member] = target
                loads.setdefault(target, Load()).add(member, request.workload)
    return targets


def _removed_replicas(
    inputs: DrainInput,
) -> Iterator[tuple[Slot, moves.WorkloadSpec, DeviceStatus]]:
    for slot, name in sorted(inputs.holders.items()):
        holder = inputs.statuses.get(name)
        if holder is None or moves.find_replica_spec(inputs.deployments, slot):
            continue
        version = next((each.version for each in holder.replicas if each.slot == slot), 0)
        if spec := replica_spec(slot, version, inputs.outgoing):
            yield slot, spec, holder


def _is_draining(inputs: DrainInput, status: DeviceStatus, now: float) -> bool:
    """Return whether a device is healthy, and its drain began too recently to have timed out."""
    if status.scheduling != "drained" or status.is_revoked:
        return False
    since = inputs.drained_at.get(status.device, 0.0)
    return status.is_working and now < since + REPLICA_HANDOVER_TIMEOUT


def _spec_for(inputs: DrainInput, slot: Slot, holder: DeviceStatus) -> moves.WorkloadSpec | None:
    """Return the deployment and workload of a replica on the drained device ``holder``.

    If a rollout has not updated the replica yet, they come from its old revision. Return None if
    the newest revision removes the replica and its site has already begun that update.
    """
    spec = moves.find_replica_spec(inputs.deployments, slot)
    plan = inputs.plans.get(holder.site)
    if spec or plan is None:
        version = next((each.version for each in holder.replicas if each.slot == slot), 0)
        return replica_spec(slot, version, inputs.outgoing) or spec
    versions = {e.version for e in plan.slots if deployment_of(e.slot) == deployment_of(slot)}
    return replica_spec(slot, versions.pop(), inputs.outgoing) if len(versions) == 1 else None


def _has_successor(
    inputs: DrainInput, loads: Mapping[NodeName, Load], slot: Slot, holder: DeviceStatus
) -> bool:
    spec = _spec_for(inputs, slot, holder)
    plan = inputs.plans.get(holder.site)
    is_planned = plan is not None and any(neighbour.slot == slot for neighbour in plan.slots)
    if not is_planned or spec is None or not moves.can_fail_over(spec[1], slot):
        return False
    if data_moves.handover_target(holder.data, slot):
        return False  # a device also hands over volumes that no container has created yet
    ask = placement.ask(*spec, schemas.required_schema(spec[0]))
    source = devices.to_scheduler_node(holder, frozenset())
    members = colocation.colocated_replicas(ask, slot)
    has_data = any(volumes.data_on_node(source, each, e.workload) for each, e in members)
    if has_data and data_moves.is_moved_by_device(source, colocation.colocated_workloads(*spec)):
        return False
    return any(_suitable_neighbours(inputs, loads, ask, holder))


def _suitable_neighbours(
    inputs: DrainInput, loads: Mapping[NodeName, Load], ask: Ask, holder: DeviceStatus
) -> Iterator[NodeName]:
    for neighbour in _neighbours(inputs, holder):
        secrets = inputs.sealed.get(neighbour.device, frozenset())
        view = devices.to_scheduler_node(neighbour, secrets, lapsed=inputs.lapsed)
        if placement.reason(ask, view, loads.get(neighbour.name, Load())) is None:
            yield neighbour.name


def _neighbours(inputs: DrainInput, holder: DeviceStatus) -> Iterator[DeviceStatus]:
    """Yield the site's other devices that are online and have its failover plan."""
    stream = f"plan/{holder.site}"
    for other in inputs.statuses.values():
        if other.site != holder.site or other.device == holder.device:
            continue
        is_online = other.is_working and not other.is_revoked
        if is_online and any(document.stream == stream for document in other.held):
            yield other


def _loads(inputs: DrainInput, places: Mapping[Slot, NodeName]) -> dict[NodeName, Load]:
    loads: dict[NodeName, Load] = {}
    for slot, name in places.items():
        spec = moves.find_replica_spec(inputs.deployments, slot)
        if spec is not None:
            loads.setdefault(name, Load()).add(slot, spec[1])
    return loads
