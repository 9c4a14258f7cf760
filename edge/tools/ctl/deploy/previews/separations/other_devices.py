"""Finds the replicas that would run on another device than the one with their data."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.names import (
    NodeName,
    Slot,
    deployment_of,
    parts_of,
    replica_of,
    site_and_number,
    workload_of,
)
from edge.placement import (
    Held,
    NodeView,
    colocation,
    data_moves,
    filters,
    locality,
    replicated,
    slot_kinds,
    volumes,
)
from edge.status import replicated_data
from edge.tools.ctl.deploy.previews.plan import Separation
from edge.tools.ctl.deploy.previews.separations.stored_data import DataChange, DataOwner
from edge.util.text_utils import join_truncated

COPY_REMEDY = "to take it along, use `edgectl volumes backup` and `edgectl volumes restore`"
_NEW_SITE = "*"


def find_moved_replicas(change: DataChange) -> Iterator[Separation]:
    """Yield the replicas that would start on another device, or be forbidden on their own."""
    after = change.inputs.after
    hosts = {(workload_of(slot), node) for slot, node in change.targets.items()}
    known = {each.slot for each in change.owners}
    fresh = _index_new_replicas(change)
    for owner in change.owners:
        for successor, workload in change.successors(owner):
            slot: Slot | None = successor
            if successor not in change.targets:  # `every` or `sites` gives it other replica IDs
                is_kept = (workload.name, owner.node.name) in hosts
                has_copy = workload.leader and known & change.targets.keys()
                slot = None if is_kept or has_copy else _find_heir(fresh, owner, workload)
            if slot is None or change.targets[slot] == owner.node.name:
                continue
            if volumes.services_sharing_volume(after.workloads, workload):
                continue  # a job follows its service
            if separation := _check_move(change, owner, slot):
                yield separation


def _index_new_replicas(change: DataChange) -> dict[tuple[str, str], Slot]:
    """Return a new replica for each workload and site; one that has a device takes precedence.

    The site of a numbered replica is "". `_NEW_SITE` stands for any site that has no data yet.
    """
    owned = {(workload_of(each.slot), each.node.name) for each in change.owners}
    known = {each.slot for each in change.owners}
    sites_with_data = {each.node.site for each in change.owners}
    fresh = {}
    for slot, node in change.targets.items():
        name = workload_of(slot)
        if slot in known or (name, node) in owned:
            continue
        device = change.inputs.nodes.get(NodeName(slot.partition("@")[2]))
        site = device.site if device else site_and_number(slot)[0]
        fresh[name, site] = slot
        if site not in sites_with_data:
            fresh[name, _NEW_SITE] = slot
    return fresh


def _find_heir(
    fresh: Mapping[tuple[str, str], Slot], owner: DataOwner, workload: Workload
) -> Slot | None:
    """Return the new replica that continues ``owner``, whose own ID is not in the plan.

    A replica at a held site is not in the plan either, and nothing replaces it. A site's data is
    expected at another site only if the workload leaves the first, and the other has no data.
    """
    is_numbered = parts_of(owner.slot)[1] == "."
    if not workload.every:
        return None if is_numbered else fresh.get((workload.name, ""))
    if local := fresh.get((workload.name, owner.node.site)):
        return local
    is_leaving = is_numbered or _exclusion([workload], owner.node)
    return fresh.get((workload.name, _NEW_SITE)) if is_leaving else None


def _check_move(change: DataChange, owner: DataOwner, slot: Slot) -> Separation | None:
    after = change.inputs.after
    source = owner.node
    workload = after.workloads_by_name[workload_of(slot)]
    group = colocation.colocated_workloads(after, workload)
    data = _required_data(source, slot, workload, owner.workload)
    target = change.inputs.nodes.get(change.targets[slot] or NodeName(""))
    why = _exclusion(group, source)
    is_replicated = replicated_data.replicating_workload(after, workload) is not None
    if not data or _is_released(source, owner.slot, group):
        return None
    if target is None:
        if not why or _is_waiting_anyway(change, owner, slot):
            return None  # it waits for its device
        problem = f"{replica_of(slot)} could not run on {source.name} ({why}), which has"
        target = _find_neighbour(change.inputs.nodes.values(), source, group)
    elif is_replicated and target.site == source.site:
        return None
    else:
        problem = f"{replica_of(slot)} would go to {target.name}, without"
    names = join_truncated(e if e.startswith("/") else owner.volume_name(e) for e in data)
    return Separation(
        problem=f"{problem} its data in {names}",
        remedy=_move_remedy(owner, target, data, is_running=owner.slot in change.current),
        workload=workload.name,
        node=source.name,
    )


def _is_waiting_anyway(change: DataChange, owner: DataOwner, slot: Slot) -> bool:
    """Return whether the new revision is not the reason why ``slot`` has no device."""
    _, separator, suffix = parts_of(slot)
    if separator == parts_of(owner.slot)[1] and suffix != parts_of(owner.slot)[2]:
        return True  # it is for another device or site, and would not have had this data
    old = owner.workload
    if old is None or owner.slot in change.current:
        return False
    return slot_kinds.is_active(old) and bool(_exclusion([old], owner.node))


def _required_data(node: NodeView, slot: str, new: Workload, old: Workload | None) -> list[str]:
    """Return the volumes and host folders that a replica must not leave on a device.

    A host folder of a workload that fails over is taken to be a shared disk.
    """
    shared = set() if new.failover == "none" else volumes.writable_mount_sources(new)
    used = {each.source for each in old.volumes} if old else set()
    reproducible = volumes.reproducible_volumes(new)
    return [
        each
        for each in volumes.data_on_node(node, slot, new)
        if each not in reproducible
        if not each.startswith("/") or (each in used and each not in shared)
    ]


def _is_released(node: NodeView, slot: str, group: Collection[Workload]) -> bool:
    """Return whether a device is moving a replica's data, or an earlier command has given it up."""
    if data_moves.is_moved_by_device(node, group) or data_moves.handover_target(node.data, slot):
        return True
    names = (f"{deployment_of(slot)}/{each.name}" for each in group)
    is_relabelled = any(control_labels.releases_workload(node.labels, each) for each in names)
    return is_relabelled or volumes.may_leave_data_behind(node)


def _exclusion(group: Iterable[Workload], node: NodeView) -> str:
    """Return why the constraints of co-located workloads exclude a device, or ""."""
    reasons = (filters.eligible(each, site=node.site, labels=node.labels) for each in group)
    return next(filter(None, reasons), "")


def _find_neighbour(
    nodes: Iterable[NodeView], source: NodeView, group: Collection[Workload]
) -> NodeView | None:
    """Return a device of the same site that the constraints allow, a working one if possible."""
    allowed = (e for e in nodes if e.site == source.site and e.ready and not _exclusion(group, e))
    return min(allowed, key=lambda each: (not each.is_working, each.name), default=None)


def _move_remedy(
    owner: DataOwner, target: NodeView | None, data: Sequence[str], *, is_running: bool = True
) -> str:
    source = owner.node.name
    if any(each.startswith("/") for each in data):
        return "`edgectl move` cannot move a host folder, so copy it yourself"
    if target is None or target.site != owner.node.site:
        return f"keep it on {source}: `edgectl move` moves data only within a site; {COPY_REMEDY}"
    if "@" in owner.slot:
        return f"keep it on {source}: `edgectl move` cannot move {owner.slot}; {COPY_REMEDY}"
    command = f"run `edgectl move {owner.slot} --to {target.name}`"
    if not is_running or (owner.workload and _exclusion([owner.workload], target)):
        return f"first deploy it so that {source} and {target.name} are allowed, and {command}"
    return f"first {command}"


def find_distant_volumes(change: DataChange) -> Iterator[Separation]:
    """Yield the replicas that stay where they are, and get back a volume of another device.

    Replication brings the data over if the other device still has the volume's history.
    """
    inputs = change.inputs
    added = [
        (owner, volume)
        for owner in change.owners
        if owner.workload and change.targets.get(owner.slot) == owner.node.name
        for new in [inputs.new_workloads[workload_of(owner.slot)]]
        for volume in sorted(volumes.pinning_volumes(new) - volumes.named_volumes(owner.workload))
    ]
    if not added:
        return
    index = locality.VolumeIndex(inputs.nodes, {}, {inputs.after.name: inputs.new_workloads})
    for owner, volume in added:
        name = index.volume_location(owner.slot, volume)
        if name is None or name == owner.node.name:
            continue
        reports = inputs.nodes[name].data or ()
        has_history = any(replicated.describes(each, owner.slot, [volume]) for each in reports)
        workload = inputs.new_workloads[workload_of(owner.slot)]
        if not (has_history and replicated_data.replicating_workload(inputs.after, workload)):
            yield Separation(
                problem=f"{replica_of(owner.slot)} would stay on {owner.node.name}, without its"
                f" data in {inputs.after.name}/{volume}@{name}",
                remedy=_move_remedy(owner, inputs.nodes[name], [volume]),
            )


def find_evicted_replicas(
    nodes: Mapping[NodeName, NodeView],
    relabelled: Mapping[NodeName, NodeView],
    current: Mapping[Slot, Held],
    deployments: Mapping[str, Deployment],
) -> Iterator[Separation]:
    """Yield the replicas that new labels would forbid on the device with their data.

    Each ``workload`` of the result is written ``deployment/workload``.
    """
    for slot, held in sorted(current.items()):
        source = relabelled.get(held.node)
        if source is None or slot_kinds.is_per_device(held.workload):
            continue
        deployment = deployments[deployment_of(slot)]
        group = colocation.colocated_workloads(deployment, held.workload)
        why = _exclusion(group, source)
        if not why or _exclusion(group, nodes[held.node]):
            continue
        data = _required_data(source, slot, held.workload, held.workload)
        target = _find_neighbour(relabelled.values(), source, group)
        follows = target and replicated_data.replicating_workload(deployment, held.workload)
        if not data or follows or _is_released(source, slot, group):
            continue
        owner = DataOwner(slot=slot, node=source, workload=held.workload)
        names = join_truncated(e if e.startswith("/") else owner.volume_name(e) for e in data)
        remedy = _move_remedy(owner, target, data)
        if target is None:
            remedy = f"first label another device of the site, then `edgectl move {slot} --to NODE`"
        elif _exclusion(group, nodes[target.name]):
            command = f"edgectl move {slot} --to {target.name}"
            remedy = f"first label only {target.name}, and run `{command}`"
        yield Separation(
            problem=f"{slot} could not run on {source.name} ({why}), which has its data in {names}",
            remedy=remedy,
            workload=f"{deployment.name}/{held.workload.name}",
            node=source.name,
        )
