"""Explains which replicas a scheduling decision moves, and by which placement rule.

The explanations go into events, so that users can find out why a replica runs where it does.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace, Workload
from edge.names import NodeName, Slot
from edge.placement import eligible, slot_kinds
from edge.trust import Ledger
from hub.placement import moves
from hub.placement.assignments import AssignmentChanges


class PlacementChange(Struct, frozen=True, kw_only=True):
    """A replica that is newly assigned to a device."""

    place: ReplicaPlace
    node: NodeName
    previous_node: NodeName
    """The device that ran the replica before, or "" if there was none."""
    rule: str


def find_placement_changes(
    ledger: Ledger,
    last: Mapping[str, Assignment],
    deployments: Mapping[str, Deployment],
    plan: AssignmentChanges,
) -> Iterator[PlacementChange]:
    """Yield the replicas that the scheduler assigns to a new device. Failovers are left out."""
    new = [
        (place, NodeName(each.node))
        for each in plan.assignments
        for place in each.replicas
        if not _has(last.get(each.device), place) and place.slot not in plan.taken_over
    ]
    previous = _previous_nodes(last, {place.slot for place, _ in new}) if new else {}
    for place, node in sorted(new, key=lambda each: (each[0].slot, each[1])):
        before = NodeName(previous.get(place.slot, ""))
        spec = moves.find_replica_spec(deployments, Slot(place.slot))
        if spec is not None:
            cause = _eviction_cause(ledger, before, spec[1]) if before else ""
            rule = cause or _rule(spec[1])
            yield PlacementChange(place=place, node=node, previous_node=before, rule=rule)


def _previous_nodes(last: Mapping[str, Assignment], slots: set[str]) -> dict[str, str]:
    """Return the device that each of these replicas was assigned to."""
    return {p.slot: each.node for each in last.values() for p in each.replicas if p.slot in slots}


def _has(last: Assignment | None, place: ReplicaPlace) -> bool:
    return last is not None and any(each.slot == place.slot for each in last.replicas)


def _eviction_cause(ledger: Ledger, node: NodeName, workload: Workload) -> str:
    """Return why a replica had to leave a device; "" if only its revision changed."""
    device = ledger.names.get(node, "")
    info = ledger.word_on(device)
    node_document = ledger.nodes.get(device)
    if info is None or ledger.is_revoked(device):
        return f"{node} is revoked"
    if node_document is not None and node_document.scheduling == "drained":
        return f"{node} is drained"
    why = eligible(workload, site=info.site, labels=info.labels)
    return f"{node}: {why}" if why else ""


def _rule(workload: Workload) -> str:
    """Describe the manifest rule by which a workload is placed."""
    if slot_kinds.is_per_device(workload):
        is_all = workload.every == slot_kinds.ONE_REPLICA_PER_DEVICE
        return f"runs on every device{'' if is_all else f' with {workload.every}'}"
    labels = [f"{key}={value}" for key, value in sorted(workload.require.items())]
    if workload.every:
        among = f" with {', '.join(labels)}" if labels else ""
        return f"{workload.replicas or 'one'} per site, fewest replicas among its devices{among}"
    limits = [*(f"site {site}" for site in sorted(workload.sites)), *labels]
    among = f" of {', '.join(limits)}" if limits else ""
    return f"fewest replicas among the devices{among}"
