"""Finds the replicas whose device cannot read their revision."""

from edge.documents import Deployment, schemas
from edge.model import ReplicaStatus
from hub.fleet.devices import DeviceStatus
from hub.store.state import FleetView


def runs_compatible_copy(view: FleetView, device: DeviceStatus, status: ReplicaStatus) -> bool:
    """Return whether a downgraded device runs a replica from its revision's copy for 0.2.0."""
    revision = view.cache.history.deployment(status.deployment, status.version)
    return bool(revision and revision.compatible and is_too_old(device, revision))


def is_too_old(device: DeviceStatus, revision: Deployment) -> bool:
    """Return whether a device has reported that its version cannot read a revision."""
    is_older = 0 < device.schema < schemas.newest_schema()  # spares the slow check
    return is_older and device.schema < schemas.required_schema(revision)[0]
