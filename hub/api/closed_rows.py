"""Adds to the API's rows what waits for a closed site, and until when."""

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.api.upgrades import UpgradeProgress
from edge.model import conditions
from edge.names import NodeName
from edge.placement import Unplaced
from hub.store.state import FleetView


def closed_until(view: FleetView, node: str) -> str:
    """Return the opening that a device is switched off until, as text; "" if it is not closed."""
    link = view.connectivity.get(NodeName(node))
    return link.closure.until if link and link.closure else ""


def mark_closed(row: ReplicaRow, view: FleetView, *, was: ReplicaRow) -> ReplicaRow:
    """Return the row of a replica on a closed device; ``was`` has its last reported status."""
    return _mark(row, view, NodeName(row.node), "healthy" if was.healthy else "unhealthy")


def mark_waiting(row: ReplicaRow, view: FleetView, unplaced: Unplaced) -> ReplicaRow:
    """Return the row of an unscheduled replica, marked if a closed device may run it."""
    node = next((each for each in unplaced.offline_nodes if closed_until(view, each)), None)
    return _mark(row, view, node, "unscheduled") if node else row


def waiting_slots(view: FleetView) -> list[str]:
    """Return the unscheduled replicas that a closed device may run."""
    unplaced = view.placement.unplaced
    return [e.slot for e in unplaced if any(closed_until(view, node) for node in e.offline_nodes)]


def _mark(row: ReplicaRow, view: FleetView, node: NodeName, code: str) -> ReplicaRow:
    site = view.statuses[node].site
    closed = conditions.create(conditions.CLOSED, code, site=site, until=closed_until(view, node))
    return replace(row, reason="").with_note(view.connectivity[node].reason, closed)


def mark_upgrade(progress: UpgradeProgress, view: FleetView) -> UpgradeProgress:
    devices = (replace(e, closed_until=closed_until(view, e.name)) for e in progress.devices)
    return replace(progress, devices=tuple(devices))
