"""Describes what a drain or deletion will do to replicas, and which ones remain.

The hub and the devices do the work (`hub.placement.moves`, `node.failover.state_machine`);
this module only reports on it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge import placement
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import Failover, Workload, conditions, control_labels, substitution
from edge.names import NodeName, Slot, deployment_of, workload_of
from edge.placement import Held, NodeView, replica_counts, slot_kinds, volumes
from edge.services import log_policy
from edge.util.text_utils import join_truncated, pluralise

DRAIN_MESSAGES: Mapping[Failover, str] = {
    "available": "keeps running until its replacement is healthy",
    "strict": "stops here before it starts elsewhere",
    "none": "stops here and is rescheduled by the hub",
}
IDLE_AFTER = 60.0
"""Seconds after a function's last run; it is also ready for a moment between two messages."""
NO_VOLUMES: Mapping[str, Sequence[str]] = frozendict()
NO_OUTCOMES: Mapping[str, str] = frozendict()
PER_DEVICE_DRAIN_MESSAGE = "stops here and is not replaced: its workload runs once per device"


def describe_drain(
    rows: Sequence[ReplicaRow],
    names: frozenset[str],
    deployments: Mapping[str, Deployment],
    data: Mapping[str, Sequence[str]] = NO_VOLUMES,
    outcomes: Mapping[str, str] = NO_OUTCOMES,
) -> tuple[str, ...]:
    """Describe what happens to each replica on the drained devices.

    ``data`` maps replica IDs to their volumes. ``outcomes`` has the replicas that keep their data:
    why one stays, or "" if it moves with its data.
    """
    notes = []
    for row in rows:
        if row.node not in names or not row.wanted:
            continue
        subject = f"{row.deployment}/{row.replica} on {row.node}"
        stored = join_truncated(data.get(row.slot, ()))
        if why := outcomes.get(row.slot):
            notes.append(f"{row.deployment}/{row.replica} stays on {row.node} with its data: {why}")
            continue
        if row.slot in outcomes:
            what = f"its data ({stored})" if stored else "a co-located replica that has data"
            notes.append(f"{subject} moves with {what}")
            continue
        notes.append(f"{subject} {_drain_behaviour(row, deployments)}")
        if stored:
            notes.append(f"warning: {subject} leaves its data behind: {stored}")
        if producers := _log_producers(row, rows, deployments):
            loss = f"may not forward the last log lines of {join_truncated(producers)}"
            notes.append(f"warning: {subject} {loss}")
    return tuple(notes)


def _log_producers(
    collector: ReplicaRow, rows: Iterable[ReplicaRow], deployments: Mapping[str, Deployment]
) -> list[str]:
    """Return the workloads on a replica's device whose logs it forwards."""
    name = collector.full_workload_name
    if not (readable := log_policy.readable_workloads(deployments, name)):
        return []
    local = {row.full_workload_name for row in rows if row.node == collector.node}
    return sorted(local & readable.keys())


def volumes_of_stopped_workloads(
    node: NodeView, deployments: Mapping[str, Deployment]
) -> tuple[str, ...]:
    """Return a device's volumes that no drain moves, because their workloads have no replicas."""
    names = []
    for stored in (each for each in node.volumes or () if each.deployment in deployments):
        workloads = deployments[stored.deployment].workloads
        owners = volumes.workloads_owning_volume(workloads, stored.volume)
        if stored.from_image and not stored.replaced:
            owners = tuple(each for each in workloads if each.name == workload_of(stored.slot))
        if owners and not any(map(slot_kinds.is_active, owners)):
            names.append(f"{stored.deployment}/{stored.volume}")
    return tuple(sorted(names))


def simulate_drain(
    nodes: Iterable[NodeView], modes: Mapping[str, str], *, leave_data: bool
) -> tuple[NodeView, ...]:
    """Return the fleet as it will be once the devices in ``modes`` are drained.

    ``modes`` has each device's value for the label that makes it move data, or "".
    """
    result = []
    for node in nodes:
        mode = modes.get(node.name, "")
        labels = control_labels.with_drain_labels(
            node.labels, leave_data=leave_data, move_data=mode
        )
        drained = replace(node, scheduling="drained", labels=labels)
        result.append(drained if node.name in modes else node)
    return tuple(result)


def volumes_by_replica(
    nodes: Iterable[NodeView], current: Mapping[Slot, Held]
) -> dict[str, tuple[str, ...]]:
    """Return replica ID → its volumes, for the replicas on ``nodes`` that a drain could move."""
    by_name = {node.name: node for node in nodes}
    return {
        slot: volumes.data_on_node(by_name[held.node], slot, held.workload)
        for slot, held in current.items()
        if held.node in by_name and not slot_kinds.is_per_device(held.workload)
    }


def placement_after_drain(
    nodes: Iterable[NodeView],
    current: Mapping[Slot, Held],
    deployments: Mapping[str, Deployment],
    names: frozenset[str],
) -> placement.Placement:
    """Schedule the replicas of drained devices. A replica stays while its data is there."""
    on_drained = {slot: held for slot, held in current.items() if held.node in names}
    counts = replica_counts.count_replicas(current)
    sized = [
        replica_counts.with_replica_counts(deployments[name], counts)
        for name in set(map(deployment_of, on_drained))
    ]
    result = placement.assign(sized, nodes, current)
    unplaced = (each for each in result.unplaced if each.slot in on_drained)
    return placement.Placement(
        places={slot: node for slot, node in result.places.items() if slot in on_drained},
        unplaced=tuple(
            each for each in unplaced if not slot_kinds.is_per_device(current[each.slot].workload)
        ),
    )


def _missing_key(held: Held, node: NodeView) -> str:
    label = substitution.missing_label(held.workload, node.labels)
    return label or substitution.missing_value(held.workload, node)


def missing_label_warnings(
    nodes: Mapping[NodeName, NodeView], current: Mapping[Slot, Held]
) -> Iterator[str]:
    """Warn of replicas that a label change would leave without a value."""
    for slot, held in sorted(current.items()):
        node = nodes.get(held.node)
        if node and (label := _missing_key(held, node)):
            yield f"{slot} will stop on {node.name}, because it needs label {label}"


def remaining_replicas(rows: Iterable[ReplicaRow], names: frozenset[str]) -> tuple[ReplicaRow, ...]:
    """Return the replicas that are, or may still be, on the named devices.

    An offline device learns of the drain when it reconnects.
    """
    return tuple(r for r in rows if r.node in names and (r.wanted or r.state != "unknown"))


def unscheduled_after_drain(
    before: Iterable[ReplicaRow], after: Iterable[ReplicaRow], names: Collection[str]
) -> tuple[ReplicaRow, ...]:
    """Return the replicas that have left the named devices and are assigned to no other."""
    evicted = {row.slot for row in before if row.node in names and "@" not in row.slot}
    return tuple(row for row in after if row.slot in evicted and not row.node)


def rows_for_replicas(rows: Iterable[ReplicaRow], slots: Iterable[str]) -> tuple[ReplicaRow, ...]:
    """Return the status rows for these replica IDs on any device, including replacements."""
    wanted = set(slots)
    return tuple(row for row in rows if row.slot in wanted)


def describe_deletion(deployment: Deployment, rows: Iterable[ReplicaRow]) -> tuple[str, ...]:
    """Describe the effects of deleting a deployment, one line each."""
    name = deployment.name
    placed = [row for row in rows if row.node]
    places = join_truncated(sorted({row.node for row in placed}))
    runs = f"{pluralise(len(placed), 'replica')} on {places}" if placed else "no replicas"
    secrets = sorted({each for workload in deployment.workloads for each in workload.all_secrets})
    named = sorted(volumes.all_named_volumes(deployment.workloads))
    queues = join_truncated(each.name for each in deployment.workloads if _is_function(each))
    return (
        f"deleting {name} (revision {deployment.version}) stops {runs}",
        *([f"its secrets are removed from devices: {join_truncated(secrets)}"] if secrets else ()),
        *([f"its volumes stay on the devices: {join_truncated(named)}"] if named else ()),
        *([f"any queued messages are deleted: {queues}"] if queues else ()),
    )


def find_busy_functions(
    deployment: Deployment, rows: Sequence[ReplicaRow], now: float
) -> list[str]:
    """Return the functions that may have queued messages, which a deletion would lose.

    Devices do not report a queue's length. A queue is empty if its function has been ready and
    without a run for a while. That is unknown if it is stopped or its device is offline.
    """

    def is_idle(name: str) -> bool:
        own = [row for row in rows if row.workload == name]
        return bool(own) and all(
            row.state == "ready" and (row.job is None or row.job.ended_at < now - IDLE_AFTER)
            for row in own
        )

    return [e.name for e in deployment.workloads if _is_function(e) and not is_idle(e.name)]


def _is_function(workload: Workload) -> bool:
    return workload.run is not None and workload.run.is_function


def is_fully_deleted(rows: Iterable[ReplicaRow]) -> bool:
    """Return whether no online device has a replica of the deleted deployment.

    An offline device stops its replicas when it reconnects.
    """
    return all(row.state == "unknown" for row in rows)


def format_replicas(rows: Iterable[ReplicaRow]) -> tuple[str, ...]:
    """Return one line for each replica, with its device and state."""
    return tuple(map(format_replica, rows))


def format_replica(row: ReplicaRow) -> str:
    """Return a replica's name within its deployment, its device and its state."""
    place = f" on {row.node}" if row.node else ""
    if conditions.is_stopped(row) and row.healthy:  # which only means that nothing is wrong
        return f"{row.replica}{place}: stopped"
    state = "healthy" if row.healthy else row.state
    is_behind = row.revision and row.wanted and row.revision != row.wanted
    revision = f" at revision {row.revision}" if is_behind else ""
    reason = f" ({row.reason})" if row.reason else ""
    return f"{row.replica}{place}: {state}{revision}{reason}"


def _drain_behaviour(row: ReplicaRow, deployments: Mapping[str, Deployment]) -> str:
    if conditions.is_leader(row):
        return "hands over to a standby, and stops"
    if "@" in row.slot:
        return PER_DEVICE_DRAIN_MESSAGE
    deployment = deployments.get(row.deployment)
    if deployment is None:
        return "leaves this device: its deployment was deleted, or cannot be verified here"
    if workload := deployment.workloads_by_name.get(row.workload):
        return DRAIN_MESSAGES[workload.failover]
    return f"runs revision {row.revision}, and is drained by that revision's settings"
