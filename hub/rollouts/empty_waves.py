"""Moves a replica back into a rollout wave whose devices no longer run any.

A failover or a rescheduling can empty a wave. The hub cannot put other devices into it, because the
operator signs the waves. But it may move a replica to a device of that wave, because a new revision
allows a replica to leave its device. The move is made like any update: when the wave is open, and
within the disruption limits.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from edge.documents import schemas
from edge.model import Neighbour
from edge.names import NodeName, Slot, deployment_of
from edge.placement import NodeView, colocation, filters, volumes
from edge.placement.views import Load
from edge.rollout.shapes import Rollout
from edge.rollout.waves import finder
from edge.trust import evidence
from hub.placement import moves
from hub.rollouts.inputs import FleetSnapshot


def refill_waves(
    targets: moves.DeploymentsToSchedule,
    open_waves: Mapping[str, int],
    fleet: FleetSnapshot,
    views: Mapping[NodeName, NodeView],
    places: Mapping[Slot, NodeName],
) -> dict[Slot, NodeName]:
    """Return the moves that give each unfinished wave enough devices to pass."""
    after = dict(places)
    down = _reported_down(fleet)
    for name in targets.previous:
        newest = targets.deployments[name]
        if (rollout := newest.rollout) is None:
            continue
        find = finder(name, rollout)
        own = {slot: node for slot, node in after.items() if deployment_of(slot) == name}
        waves = {node: find(node) for node in own.values()}
        for wave in range(open_waves.get(name, 0), len(rollout.waves) - 1):
            hosts = Counter(own.values())
            missing = _missing_devices(name, rollout, wave, [waves[each] for each in hosts])
            if missing <= 0:
                continue
            idle = {e for e in views if e not in hosts and find(e) == wave}
            for node in sorted(idle - down):
                later = [slot for slot in own if waves[own[slot]] > wave]
                later.sort(key=lambda slot: (-waves[own[slot]], -hosts[own[slot]], slot))
                groups = _movable(targets, fleet, views[node], later, after)
                if missing > 0 and (group := next(groups, None)):
                    own |= group
                    after |= group
                    waves[node] = wave
                    missing -= 1
    return {slot: node for slot, node in after.items() if node != places[slot]}


def _reported_down(fleet: FleetSnapshot) -> set[str]:
    """Return the devices whose neighbours would take a replica over again at once.

    Neighbours notice a power cut long before the broker does.
    """
    reports = (each.latest for each in fleet.statuses.values() if each.is_reporting and each.latest)
    return {name for each in reports for name in neighbours_down(each.suspects)}


def neighbours_down(neighbours: Iterable[Neighbour]) -> set[str]:
    """Return the names of the neighbours that are dead or are shutting down."""
    return {each.name for each in neighbours if each.state in {"dead", "leaving"}}


def _missing_devices(name: str, rollout: Rollout, wave: int, waves: list[int]) -> int:
    is_named = bool(rollout.waves[wave].nodes)
    present = sum(each == wave or (each < wave and not is_named) for each in waves)
    return evidence.needed(name, rollout, wave + 1) - present


def _movable(
    targets: moves.DeploymentsToSchedule,
    fleet: FleetSnapshot,
    view: NodeView,
    slots: list[Slot],
    places: Mapping[Slot, NodeName],
) -> Iterator[dict[Slot, NodeName]]:
    """Yield each replica that may move to a device, with those that are co-located with it."""
    load = Load()
    device = fleet.statuses[view.name]
    for slot, node in places.items():
        if node == view.name and (spec := targets.spec_for_replica(slot)):
            load.add(slot, spec[1])
    reported = fleet.reported_replica_statuses(view.name).statuses
    for slot in slots:
        spec = moves.find_replica_spec(targets.deployments, slot)
        if spec is None or "@" in slot or fleet.statuses[places[slot]].site != view.site:
            continue
        newest = spec[0]
        assigned = fleet.previous_places.get(slot, {}).values()
        # A move in an offline bundle would ignore the update window. And an offline device
        # that last reported one of the deployment's replicas may be dead.
        has_window = newest.rollout is not None and newest.rollout.window is not None
        if not device.is_working and (has_window or newest.name in map(deployment_of, reported)):
            return
        ask = colocation.ask(
            *spec, schemas.required_schema(newest), colocation.replica_number(slot)
        )
        group = dict(colocation.colocated_replicas(ask, slot))
        is_tied = any(
            "@" in each
            or e.workload.failover == "strict"
            or volumes.writable_mount_sources(e.workload)
            for each, e in group.items()
        )
        is_updated = any(each.version == newest.version for each in assigned)
        if not (is_tied or is_updated or filters.reason(ask, view, load)):
            yield dict.fromkeys(group, view.name)
