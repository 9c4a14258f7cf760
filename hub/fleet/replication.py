"""Collects what the devices last reported about replicated and diverged volumes."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge import replicated_data
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.names import NodeName, Slot
from edge.placement import data_moves, volumes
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
    online = [each for each in devices.values() if each.data and each.is_reporting]
    rows = list(rows)
    for at in stranded:
        if text := _lost_target_advice(rows[at], deployments, online) or advice.get(rows[at].slot):
            reason = f"{rows[at].reason}; {text}" if rows[at].node else text
            rows[at] = replace(rows[at], reason=reason)
    return rows


def _lost_target_advice(
    row: ReplicaRow, deployments: Mapping[str, Deployment], sources: Iterable[DeviceStatus]
) -> str:
    """Return how to start an unreplicated replica from the data that the source of a move has."""
    deployment = deployments.get(row.deployment)
    workloads = deployment.workloads if deployment else ()
    workload = next((each for each in workloads if each.name == row.workload), None)
    if deployment is None or workload is None or not row.node:
        return ""
    if replicated_data.replicating_workload(deployment, workload):
        return ""
    for source in sources:
        intact = (e for e in source.data or () if row.slot in e.slots and not e.is_damaged)
        if any(each.role == "copy" or each.move == "handed-over" for each in intact):
            unit = data_moves.replicated_workloads(deployment, workload)
            volume = min((v for e in unit for v in volumes.named_volumes(e)), default="VOLUME")
            steps = f"`edgectl volumes promote {deployment.name}/{volume}@{source.name}`"
            if source.scheduling != "active":
                steps = f"`edgectl node uncordon {source.name}`, then {steps}"
            copy = f"the copy on {source.name}, without what it wrote on {row.node} since"
            return f"its data was being moved; to start from {copy}, run {steps}"
    return ""
