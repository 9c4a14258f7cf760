"""The fleet as placement sees it, from signed words and the hub's figures.

Site, labels, scheduling and what is sealed come from documents this machine judged;
memory, ports, presence and where replicas are come from the hub, which may be wrong
about them and then is surprised by its own devices, not trusted by them.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from edge import placement
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet import approval
from edge.documents import Deployment, Node, Scheduling
from edge.model import Workload
from edge.names import FACT_PREFIX, NodeName, SiteName, Slot
from edge.placement import Held, NodeView
from edge.placement.left_behind import LeftBehind, find
from edge.trust import Ledger


def nodes(rows: Iterable[NodeRow], ledger: Ledger) -> tuple[NodeView, ...]:
    """Return the devices of the fleet that were not revoked, by name."""
    known = {device.name: device for device in approval.devices(ledger)}
    held = _held(ledger)
    views = (
        _view(row, known.get(row.name), held.get(row.id, ()))
        for row in rows
        if row.state != "revoked"
    )
    return tuple(sorted(views, key=lambda view: view.name))


def labelled(
    rows: Iterable[NodeRow], wanted: Collection[tuple[str, str]]
) -> tuple[NodeRow, ...]:
    """Return the devices that have all these labels; ``site`` and ``fact.`` count."""
    return tuple(row for row in rows if _labels(row).items() >= set(wanted))


def relabelled(
    views: tuple[NodeView, ...], labels: Mapping[str, Mapping[str, str]]
) -> tuple[NodeView, ...]:
    """Return the devices with more labels, by name."""
    return tuple(
        replace(view, labels={**view.labels, **labels[view.name]})
        if view.name in labels
        else view
        for view in views
    )


def with_labels(views: Iterable[NodeView], words: Iterable[Node]) -> list[NodeView]:
    """Return the devices that these node documents are about, with their labels."""
    labels = {word.name: word.labels for word in words}
    return [
        replace(
            view,
            labels=labels[view.name]
            | {k: v for k, v in view.labels.items() if k.startswith(FACT_PREFIX)},
        )
        for view in views
        if view.name in labels
    ]


def current(
    rows: Iterable[ReplicaRow], deployments: Iterable[Deployment]
) -> dict[Slot, Held]:
    """Return where slots are, as placement takes it."""
    places = {
        Slot(row.slot): NodeName(row.node) for row in rows if row.node and row.wanted
    }
    return placement.held(deployments, places)


def places(rows: Iterable[ReplicaRow], deployment: str) -> Mapping[Slot, NodeName]:
    """Return where the slots of one deployment are or are about to be."""
    return {
        Slot(row.slot): NodeName(row.node)
        for row in rows
        if row.deployment == deployment and row.node and row.wanted
    }


def left_behind(
    node_rows: Iterable[NodeRow], replicas: Iterable[ReplicaRow], ledger: Ledger
) -> tuple[LeftBehind, ...]:
    """Return the volumes whose replica is assigned to another device."""
    by_term = sorted(replicas, key=lambda row: row.term)  # two during a handover
    assigned = {Slot(r.slot): NodeName(r.node) for r in by_term if r.node and r.wanted}
    return find(ledger.deployments, nodes(node_rows, ledger), assigned)


def running(
    rows: Iterable[ReplicaRow], versions: Iterable[Deployment]
) -> Mapping[Slot, Workload]:
    """Return what slots run that are at one of these versions of a deployment."""
    known = {
        (each.name, each.version, workload.name): workload
        for each in versions
        for workload in each.workloads
    }
    found = (
        (row.slot, known.get((row.deployment, row.revision, row.workload)))
        for row in rows
    )
    return {Slot(slot): workload for slot, workload in found if workload is not None}


def disks(rows: Iterable[NodeRow]) -> Mapping[NodeName, int]:
    """Return the bytes free where images go, of devices that said so."""
    return {
        NodeName(row.name): row.facts.disk
        for row in rows
        if row.facts is not None and row.facts.disk
    }


def _labels(row: NodeRow) -> dict[str, str]:
    facts = placement.facts_labels(row.facts) if row.facts else {}
    return {"site": row.site, **row.labels, **facts}


def _view(
    row: NodeRow, device: approval.Device | None, held: Iterable[str]
) -> NodeView:
    node = device.node if device else None
    labels = dict(device.labels if device else row.labels)
    facts = row.facts
    if facts is not None:
        labels |= placement.facts_labels(facts)
    return NodeView(
        name=NodeName(row.name),
        site=SiteName(device.site if device else row.site),
        labels=labels,
        scheduling=node.scheduling if node else _scheduling(row, device),
        ready=row.approved,
        reporting=row.reporting,
        schema=row.schema,
        features=row.features,
        architecture=facts.architecture if facts else "",
        memory=facts.memory if facts else 0,
        cpus=facts.cpus if facts else 0,
        devices=facts.devices if facts else (),
        device_marks=row.device_marks,
        unlimited=row.unlimited,
        trouble=row.trouble,
        ports=facts.ports if facts else (),
        volumes=row.volumes,
        former_slots=tuple(map(Slot, row.former_slots or ())),
        # By the documents, or by the hub's word.
        sealed=frozenset((*held, *row.sealed)),
    )


def _scheduling(row: NodeRow, device: approval.Device | None) -> Scheduling:
    """Return the hub's word where no document of a device is at hand."""
    if device is not None:
        return "active"
    words: tuple[Scheduling, ...] = ("cordoned", "drained")
    return next((each for each in words if each == row.scheduling), "active")


def _held(ledger: Ledger) -> Mapping[str, list[str]]:
    """Return device id → the secrets sealed to it."""
    held: dict[str, list[str]] = {}
    for name, recipients in ledger.secrets.items():
        for recipient in recipients:
            held.setdefault(recipient, []).append(name)
    return held
