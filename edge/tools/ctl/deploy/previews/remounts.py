"""Refuses a deploy after which a replica's volumes would be on two different devices.

For example, a volume is unmounted, the replica moves, and the new revision mounts the volume again.
On either device, the replica would start with one volume empty or outdated.
"""

from collections.abc import Collection, Iterator

from edge.names import NodeName, Slot, replica_of
from edge.placement import colocation, locality, replicated, slot_kinds, volumes
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import ReplicaChange


def separated_volume_problem(inputs: ImpactInput, changes: Collection[ReplicaChange]) -> str:
    """Return an error if a replica mounts an old volume again that is on another device, or "".

    The old volume must be on the same device as the volumes that the replica already mounts. For a
    ``together`` group, the volumes of all members count.
    """
    units: dict[str, list[ReplicaChange]] = {}
    for change in changes:
        workload = inputs.new_workloads.get(change.workload)
        if not (change.node and workload) or slot_kinds.is_per_device(workload):
            continue
        if inputs.after.together:
            units.setdefault(colocation.colocation_group_key(change.slot), []).append(change)
        elif slot_kinds.max_replicas(workload) <= 1:
            units[change.slot] = [change]
    index = locality.VolumeIndex(inputs.nodes, {}, {inputs.after.name: inputs.new_workloads})
    running = filter(None, map(inputs.running_workload, changes))
    mounted = volumes.all_named_volumes(running)
    return next((e for unit in units.values() for e in _problems(inputs, index, unit, mounted)), "")


def _problems(
    inputs: ImpactInput,
    index: locality.VolumeIndex,
    unit: list[ReplicaChange],
    mounted: Collection[str],
) -> Iterator[str]:
    workloads = inputs.new_workloads
    users = {name: e for e in unit for name in sorted(volumes.named_volumes(workloads[e.workload]))}
    is_replicated = any(workloads[each.workload].replication for each in unit)
    for added in sorted(users.keys() - mounted):
        slot = users[added].slot
        if (source := index.volume_location(slot, added)) is None:
            continue
        for kept in sorted(users.keys() & mounted):
            user = users[kept]
            home = NodeName(user.before) or index.volume_location(user.slot, kept)
            if not home or home == source or user.node not in {home, source}:
                continue
            # Replication brings volumes together only if each one has a history.
            can_move = is_replicated and _has_history(inputs, source, slot, added)
            if _has_history(inputs, home, user.slot, kept if can_move else added):
                continue
            name = f"{inputs.after.name}/{added}@{source}"
            yield (
                f"{replica_of(slot)} mounts {name} again, but volume {kept} is now on {home}."
                f" To keep both, first run `edgectl move {user.slot} --to {source}`."
                " To start empty, rename the volume"
            )


def _has_history(inputs: ImpactInput, name: NodeName, slot: Slot, volume: str) -> bool:
    reports = inputs.nodes[name].data if name in inputs.nodes else None
    return any(replicated.describes(each, slot, [volume]) for each in reports or ())
