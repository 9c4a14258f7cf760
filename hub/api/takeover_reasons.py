"""Explains why a replica on a down or drained device cannot fail over within its site.

The site's other devices (neighbours) decide failover without the hub, and give their reasons in
events. This module applies the same filters for API clients. It returns each device's reason, or
none if a device could run the replica or already runs it.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from edge import placement
from edge.documents import Assignment, Deployment, schemas
from edge.names import NodeName, Slot
from edge.placement import Ask, Load, NodeView
from hub.fleet import devices
from hub.fleet.devices import DeviceStatus
from hub.fleet.lapsed_revisions import LapsedRevisions
from hub.placement import moves


class FailoverCheckInput(Struct, frozen=True, kw_only=True):
    """The deployments, replica placements and secrets that decide whether failover is possible."""

    deployments: Mapping[str, Deployment]
    assignments: Mapping[str, Assignment]
    """Device ID → the latest list of replicas assigned to that device."""
    sealed: Mapping[str, frozenset[str]]
    """Device ID → names of the secrets that are encrypted for that device."""
    lapsed: LapsedRevisions | None = None


class FailoverCandidates:
    """The devices at one site that could take over a failed device's replicas.

    Results are cached per workload, to stay fast in large fleets.
    """

    def __init__(self, neighbours: Iterable[DeviceStatus], inputs: FailoverCheckInput) -> None:
        """Collect the replicas and resource load of each candidate device."""
        self._inputs = inputs
        self._held: set[Slot] = set()
        self._held_undrained: set[Slot] = set()
        """IDs of the replicas on devices that are not drained."""
        self._loads: list[tuple[NodeView, Load]] = []
        self._reasons: dict[tuple[str, str], dict[NodeName, str]] = {}
        for device in neighbours:
            held = _slots_on(device, inputs)
            secrets = inputs.sealed.get(device.device, frozenset())
            view = devices.to_scheduler_node(device, secrets, lapsed=inputs.lapsed)
            self._held |= held
            if device.scheduling != "drained":
                self._held_undrained |= held
            self._loads.append((view, _load(held, inputs)))

    def reasons(self, slot: Slot, *, is_drained: bool = False) -> Mapping[NodeName, str]:
        """Return, for each candidate device, why a replica cannot fail over to it.

        The result is empty if a device can run the replica or already does, or if the replica never
        fails over. ``is_drained`` means that the replica is on a drained device.
        """
        held = self._held_undrained if is_drained else self._held
        workload = moves.find_replica_spec(self._inputs.deployments, slot)
        if workload is None or not moves.can_fail_over(workload[1], slot) or slot in held:
            return {}
        key = (workload[0].name, workload[1].name)
        if key not in self._reasons:
            needs = schemas.required_schema(workload[0])
            self._reasons[key] = self._refusals(placement.ask(*workload, needs))
        return self._reasons[key]

    def _refusals(self, ask: Ask) -> dict[NodeName, str]:
        reasons: dict[NodeName, str] = {}
        for view, load in self._loads:
            why = placement.reason(ask, view, load)
            if why is None:
                return {}
            reasons[view.name] = why
        return reasons


def _slots_on(device: DeviceStatus, inputs: FailoverCheckInput) -> set[Slot]:
    """Return the IDs of the replicas that a device runs or is assigned."""
    assigned = {Slot(each.slot) for each in device.assigned_replicas(inputs.assignments)}
    return assigned | {Slot(each.slot) for each in device.replicas}


def _load(held: Iterable[Slot], inputs: FailoverCheckInput) -> Load:
    load = Load()
    for slot in sorted(held):
        workload = moves.find_replica_spec(inputs.deployments, slot)
        if workload is not None:
            load.add(slot, workload[1])
    return load
