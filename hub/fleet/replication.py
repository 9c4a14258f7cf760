"""Collects what the devices last reported about replicated and diverged volumes."""

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge import replicated_data
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.names import NodeName, Slot
from edge.placement import data_moves, replicated, volumes
from edge.placement.replicated import Holder, Recovery
from edge.replicated_data import DeviceData, ReplicatedUnit
from edge.trust import Ledger
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory

PROMOTE_COMMAND = "edgectl volumes promote"


def replicated_units(
    deployments: Mapping[str, Deployment],
    devices: Iterable[DeviceStatus],
    places: Mapping[Slot, NodeName],
    now: float,
    previous: Mapping[str, Deployment],
) -> list[ReplicatedUnit]:
    """Return the replicated units of these deployments, with the age of each copy at ``now``."""
    if not replicated_data.uses_replication((*deployments.values(), *previous.values())):
        return []
    reports = device_data((device for device in devices if device.data), now)
    return list(replicated_data.find_replicated_units(deployments, reports, places, previous))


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
    ledger: Ledger,
    devices: Mapping[NodeName, DeviceStatus],
    history: RevisionHistory,
) -> list[ReplicaRow]:
    """Add the command that starts a replica whose current data has no online original."""
    stranded = [at for at, e in enumerate(rows) if e.wanted and e.state in {"unknown", "waiting"}]
    if not stranded:
        return rows
    holders = device_data((each for each in devices.values() if each.data), now=0.0)
    reports = replicated.ReportIndex(replicated_data.list_reports(holders))
    online = [each for each in devices.values() if each.data and each.is_reporting]
    rows = list(rows)
    for at in stranded:
        row = replace(rows[at], reason=_with_device_names(rows[at].reason, ledger))
        assigned = history.deployment(row.deployment, row.wanted)
        deployment = assigned or ledger.deployments.get(row.deployment)
        nearby = reports.for_replica(row.slot)
        if row.state == "unknown" and (text := _lost_target_advice(row, deployment, online)):
            row = replace(row, reason=f"{row.reason}; {text}")
        elif deployment and nearby:
            recovery = replicated_data.recovery_advice(deployment, row.slot, nearby)
            row = _with_recovery(row, recovery, nearby) if recovery else row
        rows[at] = row
    return rows


def _with_device_names(reason: str, ledger: Ledger) -> str:
    """Replace device IDs with names; a device forgets the name of a revoked neighbour."""
    words = re.split(r"([^\w-]+)", reason)
    return "".join(ledger.members[e].member.name if e in ledger.members else e for e in words)


def _with_recovery(row: ReplicaRow, recovery: Recovery, reports: Sequence[Holder]) -> ReplicaRow:
    """Combine the hub's remedy with the device's, which knows less about offline devices."""
    if recovery.text in row.reason:
        return row
    if row.state == "waiting" and any(
        e.node == row.node and e.is_original and row.slot in e.status.slots for e in reports
    ):
        return row  # it has the original, and waits for something else
    if not (recovery.command and PROMOTE_COMMAND in row.reason):
        return replace(row, reason="; ".join(filter(None, (row.reason, recovery.text))))
    reason = recovery.text
    if row.reason.endswith(recovery.command) and "; " in row.reason:
        state = row.reason.partition("; ")[0]  # the device also knows the age of its copy
        reason = f"{state}; {recovery.remedy}"
    note = "" if PROMOTE_COMMAND in row.data_note else row.data_note
    return replace(row, reason=reason, data_note=note)


def _lost_target_advice(
    row: ReplicaRow, deployment: Deployment | None, sources: Iterable[DeviceStatus]
) -> str:
    """Return how to start an unreplicated replica from the data that the source of a move has."""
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
