"""Collects what the devices last reported about replicated and diverged volumes."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge import replicated_data
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.names import NodeName, Slot
from edge.replicated_data import DeviceData, ReplicatedUnit
from hub.fleet.devices import DeviceStatus


def replicated_units(
    deployments: Mapping[str, Deployment],
    devices: Iterable[DeviceStatus],
    places: Mapping[Slot, NodeName],
    now: float,
) -> list[ReplicatedUnit]:
    """Return the replicated units of these deployments, with the age of each copy at ``now``."""
    if not replicated_data.uses_replication(deployments.values()):
        return []
    reports = device_data((device for device in devices if device.data), now)
    return list(replicated_data.find_replicated_units(deployments, reports, places))


def device_data(devices: Iterable[DeviceStatus], now: float) -> list[DeviceData]:
    """Return the data status of each device that has sent a report and is not revoked."""
    return [
        DeviceData(
            name=device.name,
            site=device.site,
            is_reporting=device.is_reporting,
            report_age=now - device.latest.received_at,
            data=device.data or (),
            volumes=device.volumes or (),
        )
        for device in devices
        if device.latest and not device.is_revoked
    ]


def with_recovery_advice(
    rows: list[ReplicaRow],
    deployments: Mapping[str, Deployment],
    devices: Mapping[NodeName, DeviceStatus],
) -> list[ReplicaRow]:
    """Add the command that starts a replica whose original data is on an offline device."""
    stranded = [
        at for at, e in enumerate(rows) if e.wanted and (e.state == "unknown" or not e.node)
    ]
    if not stranded:
        return rows
    holders = device_data((each for each in devices.values() if each.data), now=0.0)
    advice = replicated_data.recovery_advice(deployments, holders)
    rows = list(rows)
    for at in stranded:
        if text := advice.get(rows[at].slot):
            reason = f"{rows[at].reason}; {text}" if rows[at].node else text
            rows[at] = replace(rows[at], reason=reason)
    return rows
