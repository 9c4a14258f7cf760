"""Builds the scheduler's input from signed documents and the hub's status lists.

Site, labels, scheduling and secrets come from documents that this machine verified. Memory, ports,
presence and replica locations come from the hub. If the hub's data is wrong, the deploy preview is
inaccurate, but devices do not rely on that data.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from edge import placement
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, Node, Scheduling
from edge.model import Workload
from edge.names import FACT_PREFIX, NodeName, SiteName, Slot
from edge.placement import Held, NodeView
from edge.placement.left_behind import LeftBehindVolume, find_left_behind_volumes
from edge.tools.ctl.fleet import approval
from edge.trust import Ledger


def scheduler_views(rows: Iterable[NodeRow], ledger: Ledger) -> tuple[NodeView, ...]:
    """Return the scheduler's view of each unrevoked device, sorted by name."""
    known = {device.name: device for device in approval.list_enrolled_devices(ledger)}
    held = _secrets_by_device(ledger)
    members = (row for row in rows if row.state != "revoked")
    views = (_view(row, known.get(row.name), held.get(row.id, ())) for row in members)
    views = (replace(view, site_values=ledger.site_values(view.site)) for view in views)
    return tuple(sorted(views, key=lambda view: view.name))


def filter_by_labels(
    rows: Iterable[NodeRow], wanted: Collection[tuple[str, str]]
) -> tuple[NodeRow, ...]:
    """Return the devices that have all these labels, including ``site`` and ``fact.*`` labels."""
    return tuple(row for row in rows if _labels(row).items() >= set(wanted))


def with_extra_labels(
    views: tuple[NodeView, ...], labels: Mapping[str, Mapping[str, str]]
) -> tuple[NodeView, ...]:
    """Return the scheduler's device views with extra labels, given by device name."""
    return tuple(
        replace(view, labels={**view.labels, **labels[view.name]}) if view.name in labels else view
        for view in views
    )


def with_site_values(
    views: tuple[NodeView, ...], values: Mapping[str, Mapping[str, str]]
) -> tuple[NodeView, ...]:
    """Return the scheduler's device views with other values for some sites."""
    return tuple(replace(e, site_values=values[e.site]) if e.site in values else e for e in views)


def with_signed_labels(views: Iterable[NodeView], documents: Iterable[Node]) -> list[NodeView]:
    """Return the scheduler's view of each device in ``documents``, with that document's labels.

    The ``fact.*`` labels that a device reports itself are kept.
    """
    labels = {node.name: node.labels for node in documents}
    return [replace(v, labels=labels[v.name] | _fact_labels(v)) for v in views if v.name in labels]


def _fact_labels(view: NodeView) -> dict[str, str]:
    return {key: value for key, value in view.labels.items() if key.startswith(FACT_PREFIX)}


def current_replica_assignments(
    rows: Iterable[ReplicaRow], deployments: Iterable[Deployment]
) -> dict[Slot, Held]:
    """Return the device that each replica is assigned to, in the scheduler's input format."""
    return placement.held(deployments, _assigned(rows))


def devices_by_replica(rows: Iterable[ReplicaRow], deployment: str) -> Mapping[Slot, NodeName]:
    """Return the device that each replica of one deployment is assigned to."""
    return _assigned(row for row in rows if row.deployment == deployment)


def _assigned(rows: Iterable[ReplicaRow]) -> dict[Slot, NodeName]:
    return {Slot(row.slot): NodeName(row.node) for row in rows if row.node and row.wanted}


def volumes_of_moved_replicas(
    node_rows: Iterable[NodeRow],
    replicas: Iterable[ReplicaRow],
    ledger: Ledger,
    effective: Mapping[str, Deployment] | None = None,
) -> tuple[LeftBehindVolume, ...]:
    """Return the volumes that were left on a device when their replica moved to another device.

    ``effective`` replaces the newest revisions, which may have been rolled back.
    """
    node_rows = tuple(node_rows)
    if not any(row.volumes for row in node_rows):
        return ()
    by_term = sorted(replicas, key=lambda row: row.term)  # two during a handover
    views = scheduler_views(node_rows, ledger)
    return find_left_behind_volumes(effective or ledger.deployments, views, _assigned(by_term))


def running_workloads(
    rows: Iterable[ReplicaRow], revisions: Iterable[Deployment]
) -> Mapping[Slot, Workload]:
    """Return replica ID → workload, for the replicas that run one of these revisions."""
    known = {(d.name, d.version, w.name): w for d in revisions for w in d.workloads}
    pairs = ((row.slot, known.get((row.deployment, row.revision, row.workload))) for row in rows)
    return {Slot(slot): workload for slot, workload in pairs if workload is not None}


def unavailable_devices(rows: Iterable[NodeRow]) -> frozenset[str]:
    """Return the names of the devices that are down, unreachable or sick.

    The scheduler may still consider some of them usable.
    """
    connected = {"ready", "not ready", "cordoned", "drained", "pending"}
    return frozenset(
        row.name for row in rows if row.sickness or not row.reporting or row.state not in connected
    )


def free_disk_space(rows: Iterable[NodeRow]) -> Mapping[NodeName, int]:
    """Return the free bytes for images on each device that reported them."""
    return {NodeName(row.name): row.facts.disk for row in rows if row.facts and row.facts.disk}


def _labels(row: NodeRow) -> dict[str, str]:
    facts = placement.facts_labels(row.facts) if row.facts else {}
    return {"site": row.site, **row.labels, **facts}


def _view(row: NodeRow, device: approval.EnrolledDevice | None, held: Iterable[str]) -> NodeView:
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
        has_resigned=row.has_resigned,
        kept_slots=tuple(map(Slot, row.kept_slots)),
        schema=row.schema,
        features=row.features,
        architecture=facts.architecture if facts else "",
        memory=facts.memory if facts else 0,
        cpus=facts.cpus if facts else 0,
        devices=(*facts.devices, *row.cdi_devices) if facts else (),
        cdi_problems=row.cdi_problems,
        device_marks=row.device_marks,
        unlimited=row.unlimited,
        trouble=row.trouble,
        ports=facts.ports if facts else (),
        volumes=row.volumes,
        data=row.data,
        former_slots=tuple(map(Slot, row.former_slots or ())),
        # According to the documents or to the hub.
        sealed=frozenset((*held, *row.sealed)),
    )


def _scheduling(row: NodeRow, device: approval.EnrolledDevice | None) -> Scheduling:
    """Return whether a device is cordoned or drained, from its signed settings or the hub."""
    if device is not None:
        return "active"
    states: tuple[Scheduling, ...] = ("cordoned", "drained")
    return next((each for each in states if each == row.scheduling), "active")


def _secrets_by_device(ledger: Ledger) -> Mapping[str, list[str]]:
    """Return device id → the secrets that were encrypted for that device."""
    held: dict[str, list[str]] = {}
    for name, recipients in ledger.secrets.items():
        for recipient in recipients:
            held.setdefault(recipient, []).append(name)
    return held
