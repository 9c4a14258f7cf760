"""Collects what the devices last reported about replicated and diverged volumes."""

from collections.abc import Iterable, Mapping

from edge import replicated_data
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
