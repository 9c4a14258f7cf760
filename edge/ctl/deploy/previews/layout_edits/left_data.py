"""Warns of the data that stays behind when a deploy renames a workload or changes its volumes."""

from collections.abc import Collection, Iterator

from edge.ctl.deploy.previews.impact import ImpactInput
from edge.ctl.deploy.previews.plan import ReplicaChange
from edge.names import NodeName, replica_of, workload_of
from edge.placement import locality, replicated, slot_kinds, volumes
from edge.status import replicated_data
from edge.util.text_utils import join_truncated, names_by_reason


def removed_workload_warnings(
    inputs: ImpactInput, changes: Collection[ReplicaChange]
) -> Iterator[str]:
    """Warn that a renamed or removed workload leaves the data of its `VOLUME` paths behind."""
    remaining = inputs.new_workloads
    mounted = volumes.all_named_volumes(inputs.after.workloads)
    gone = {c.slot: c.before for c in changes if c.before and c.workload not in remaining}
    has_new = any(change.kind == "new" for change in changes)
    if not (gone or has_new):
        return
    for node in inputs.nodes.values():
        for volume in node.volumes or ():
            is_own = volume.from_image and volume.deployment == inputs.after.name
            is_lost = workload_of(volume.slot) not in remaining
            is_recent = volume.slot in gone or (has_new and volume.slot in node.former_slots)
            if is_own and is_lost and is_recent and volume.volume not in mounted:
                yield (
                    f"{replica_of(volume.slot)} no longer exists, and its data stays"
                    f" behind in {volume.deployment}/{volume.volume}@{node.name}. If"
                    " you renamed the workload, mount that volume by name:"
                    f' volumes = ["{volume.volume}:PATH"]'
                )
    for slot, name in gone.items():
        node_view = inputs.nodes.get(NodeName(name))
        paths = inputs.old_image_volumes.get(workload_of(slot), ())
        if paths and node_view is not None and node_view.volumes is None:
            yield (
                f"{replica_of(slot)} no longer exists, and the older edge-node on"
                f" {name} deletes its data in {join_truncated(paths)}; upgrade that device first"
            )


def unselected_device_warnings(
    inputs: ImpactInput, changes: Collection[ReplicaChange]
) -> Iterator[str]:
    """Warn if a workload becomes per-device, but not on the device that has its named volumes."""
    hosts = {(each.workload, each.node) for each in changes}
    for change in changes:
        new = inputs.new_workloads.get(change.workload)
        device = inputs.nodes.get(NodeName(change.before))
        if not (new and device and slot_kinds.is_per_device(new)) or "@" in change.slot:
            continue
        stored = volumes.named_volumes(new) & {*volumes.data_on_node(device, change.slot, new)}
        if stored and (new.name, device.name) not in hosts:
            yield (
                f"{new.name} will no longer run on {device.name}, so it leaves its data behind in"
                f" {join_truncated(sorted(stored))}; to keep using that data, let `every` select"
                f" {device.name}"
            )


def replaced_volume_warnings(inputs: ImpactInput) -> Iterator[str]:
    """Warn if a workload replaces the named volume at a mount path, leaving the old data behind."""
    mounted = volumes.all_named_volumes(inputs.after.workloads)
    targets = {v.target for each in inputs.after.workloads for v in each.volumes}
    targets |= {path for e in inputs.after.workloads for path in (*e.mounts, *e.image_mounts)}
    problems = (
        (workload.name, f"{volume.target} no longer has the data of volume {volume.source}")
        for workload in inputs.old_workloads.values()
        for volume in workload.volumes
        if volume.source in volumes.named_volumes(workload) - mounted and volume.target in targets
    )
    for problem, names in names_by_reason(problems).items():
        kept = "that volume is kept on the device (see `edgectl volumes`)"
        yield f"{join_truncated(names)}: {problem}; {kept}"


def remounted_volume_warnings(
    inputs: ImpactInput, changes: Collection[ReplicaChange]
) -> Iterator[str]:
    """Warn if a deploy gives a replica back a volume whose data is on another device.

    The replica stays where it is, and so starts without that data. There is no warning if
    replication will bring the data over, which requires that the other device still has the
    volume's replication history.
    """
    workloads = inputs.new_workloads
    added = [
        (change, volume)
        for change in changes
        if change.node and change.node == change.before
        if (old := inputs.running_workload(change)) and (new := workloads.get(change.workload))
        for volume in sorted(volumes.named_volumes(new) - volumes.named_volumes(old))
    ]
    if not added:
        return
    index = locality.VolumeIndex(inputs.nodes, {}, {inputs.after.name: workloads})
    for change, volume in added:
        name = index.volume_location(change.slot, volume)
        if name is None or name == change.node:
            continue
        reports = inputs.nodes[name].data or ()
        has_history = any(replicated.describes(each, change.slot, [volume]) for each in reports)
        workload = workloads[change.workload]
        if not (has_history and replicated_data.replicating_workload(inputs.after, workload)):
            yield (
                f"{replica_of(change.slot)} stays on {change.node}, away from the data that it"
                f" left in volume {inputs.after.name}/{volume}@{name}"
            )
