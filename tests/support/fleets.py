"""Builders of the hub's in-memory fleet state, for tests of its pure modules."""

from typing import Any

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace
from edge.names import NodeName, Slot
from edge.trust import Ledger
from hub.fleet import devices
from hub.fleet.devices import DeviceStatus, LivenessData, ReceivedReport
from hub.fleet.document_cache import DocumentCache
from hub.placement.inputs import CurrentPlacement, DesiredPlacement
from tests.support import builders
from tests.support.builders import NOW, Device


def received_report(device: Device, at: float = NOW, **changes: Any) -> ReceivedReport:
    """Return a device's first report as the hub records it."""
    report = builders.report(device, **changes)
    return devices.to_received_report(report, at, report.facts)


def signals(*devices: Device, **changes: Any) -> LivenessData:
    """Return signals in which each device reported at NOW."""
    return LivenessData(reports={each.id: received_report(each) for each in devices}, **changes)


def statuses_of(ledger: Ledger, *reporting: Device) -> dict[NodeName, DeviceStatus]:
    """Return the status of each member at NOW; only ``reporting`` have sent a report."""
    return devices.device_statuses(ledger, signals(*reporting), NOW)


def cache_of(*envelopes: bytes) -> DocumentCache:
    """Return a document cache with these envelopes, unverified."""
    cache = DocumentCache()
    for each in envelopes:
        document, digest = builders.decode_unverified(each)
        cache.put(document, digest, each)
    return cache


def desired(*deployments: Deployment, generation: int = 1, **places: str) -> DesiredPlacement:
    """Return a desired placement; ``web_1="n1"`` puts ``web/web.1`` on n1."""
    return DesiredPlacement(
        deployments={each.name: each for each in deployments},
        places={_slot(short): NodeName(node) for short, node in places.items()},
        generation=generation,
    )


def current_placement(
    statuses: dict[NodeName, DeviceStatus], *last: Assignment, **changes: Any
) -> CurrentPlacement:
    """Return a current placement from the last assignment of each device."""
    fields: dict[str, Any] = {
        "fleet": builders.FLEET,
        "statuses": statuses,
        "last": {each.device: each for each in last},
        "slot_owners": {},
    }
    return CurrentPlacement(**{**fields, **changes})


def places_of(assignments: tuple[Assignment, ...]) -> dict[str, tuple[ReplicaPlace, ...]]:
    """Return what was assigned, by node name."""
    return {each.node: each.replicas for each in assignments}


def _slot(short: str) -> Slot:
    name, _, index = short.partition("_")
    return Slot(f"{name}/{name}.{index}")
