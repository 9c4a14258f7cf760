"""Collects what the devices last reported about replicated and diverged volumes."""

import re
from collections.abc import Container, Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import CONDITION_VALUE_MAX, conditions
from edge.model.conditions import Promotion
from edge.names import NodeName, Slot
from edge.placement import data_moves, replicated, volumes
from edge.placement.replicated import Holder, Recovery
from edge.status import replicated_data
from edge.status.replicated_data import DeviceData, ReplicatedUnit
from edge.trust import Ledger
from edge.util.text_utils import join_truncated
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory

REMEDY_CONDITIONS = frozenset({conditions.RECOVERY, conditions.ADVICE})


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
            is_sick=device.sickness is not None,
            kept_slots=device.kept_slots,
            report_age=now - device.latest.received_at,
            data=device.data or (),
        )
        for device in devices
        if device.latest and not device.is_revoked
    ]


def with_recovery_advice(
    rows: list[ReplicaRow],
    ledger: Ledger,
    devices: Mapping[NodeName, DeviceStatus],
    history: RevisionHistory,
    stalled: Container[tuple[str, str]],
) -> list[ReplicaRow]:
    """Add the command that starts a replica whose current data has no online original.

    ``stalled`` has each deployment and site whose layout switch waits for an offline device.
    """
    sick = {each.name for each in devices.values() if each.sickness}
    expected = ((at, e) for at, e in enumerate(rows) if e.wanted and not conditions.is_closed(e))
    stranded = [at for at, row in expected if _may_be_stranded(row, sick)]
    if not stranded:
        return rows
    holders = device_data((each for each in devices.values() if each.data), now=0.0)
    reports = replicated.ReportIndex(replicated_data.list_reports(holders))
    online = [each for each in devices.values() if each.data and each.is_working]
    reconnecting = {each.name for each in devices.values() if each.is_reconnecting}
    rows = list(rows)
    for at in stranded:
        row = _without_promotion_on(sick, _with_device_names(rows[at], ledger))
        assigned = history.deployment(row.deployment, row.wanted)
        deployment = assigned or ledger.deployments.get(row.deployment)
        nearby = reports.for_replica(row.slot)
        is_lost = row.state == "unknown" and row.node not in reconnecting
        if is_lost and (advised := _with_lost_target_advice(row, deployment, online)):
            row = advised
        elif deployment and nearby:
            recovery = replicated_data.recovery_advice(deployment, row.slot, nearby)
            awaited = reconnecting & {each.node for each in nearby}
            if recovery and awaited:
                recovery = _with_advice_to_wait(recovery, awaited)
                row = _without_scheduler_remedy(row)
            elif recovery and _fails_over(deployment, row, recovery):
                recovery = replace(recovery, remedy=f"if no failover follows, {recovery.remedy}")
            elif recovery and is_lost and (row.deployment, row.site) in stalled:
                recovery = _with_advice_to_revoke(recovery, row.node)
            row = _with_recovery(row, recovery, nearby) if recovery else row
        rows[at] = row
    return rows


def _may_be_stranded(row: ReplicaRow, sick: Container[str]) -> bool:
    """Return whether a replica may be down for lack of data, so `volumes promote` could help.

    ``sick`` has the names of the sick devices. Return False if the replica may still be serving,
    because promoting another copy would set its latest writes aside.
    """
    if conditions.find(row, conditions.MAY_SERVE):
        return False
    return row.state in {"unknown", "waiting"} or (row.node in sick and not row.healthy)


def _without_promotion_on(sick: Container[str], row: ReplicaRow) -> ReplicaRow:
    """Remove the advice to promote a copy from a replica's row, if that copy's device is sick."""
    promotion = conditions.find_promotion(row)
    if promotion is None or promotion.node not in sick:
        return row
    others = tuple(each for each in row.conditions if each.kind not in REMEDY_CONDITIONS)
    return replace(row, reason=f"{promotion.node} is sick", data_note="", conditions=others)


def _with_advice_to_wait(recovery: Recovery, nodes: Iterable[str]) -> Recovery:
    """Replace a remedy that would lose writes with the advice to wait for devices to reconnect.

    After a hub restart, every device looks offline at first.
    """
    return replace(
        recovery,
        state="devices are still reconnecting to the hub",
        remedy=f"waiting for a report from {join_truncated(sorted(nodes))}",
        advice="edgectl get nodes",
    )


def _with_advice_to_revoke(recovery: Recovery, node: str) -> Recovery:
    """Replace a promotion, whose revision could not reach a site that waits for its switch."""
    command = f"edgectl node revoke {node}"
    remedy = f"the site's layout switch waits for {node}: bring it back, or switch it off"
    loss = "which gives up the writes that only it has"
    return replace(recovery, remedy=f"{remedy} and run `{command}`, {loss}", advice=command)


def _without_scheduler_remedy(row: ReplicaRow) -> ReplicaRow:
    if row.node or not conditions.find(row, conditions.RECOVERY):
        return row
    others = tuple(each for each in row.conditions if each.kind not in REMEDY_CONDITIONS)
    return replace(row, reason="", conditions=others)


def _with_device_names(row: ReplicaRow, ledger: Ledger) -> ReplicaRow:
    """Replace device IDs with names; a device forgets the name of a revoked neighbour."""

    def rename(text: str) -> str:
        words = re.split(r"([^\w-]+)", text)
        return "".join(ledger.members[e].member.name if e in ledger.members else e for e in words)

    renamed = []
    for condition in row.conditions:
        # A name can be longer than an ID, and clients reject a list with an oversized value.
        values = {key: rename(text)[:CONDITION_VALUE_MAX] for key, text in condition.values.items()}
        renamed.append(replace(condition, values=values))
    return replace(row, reason=rename(row.reason), conditions=tuple(renamed))


def _fails_over(deployment: Deployment, row: ReplicaRow, recovery: Recovery) -> bool:
    """Return whether a lost replica may still be taken over by a standby."""
    if recovery.is_held or not recovery.has_copy:
        return False
    workload = deployment.workloads_by_name.get(row.workload)
    return row.state != "waiting" and workload is not None and workload.failover != "none"


def _with_recovery(row: ReplicaRow, recovery: Recovery, reports: Sequence[Holder]) -> ReplicaRow:
    """Combine the hub's remedy with the device's, which knows less about offline devices."""
    if not row.node and conditions.find(row, conditions.RECOVERY):
        return row  # the scheduler has added it
    own = [each for each in reports if each.node == row.node and row.slot in each.status.slots]
    if row.state == "waiting" and any(each.is_original for each in own):
        return row  # it has the original, and waits for something else
    reported = conditions.find_promotion(row)
    if reported and recovery.has_copy:
        summary = conditions.find_value(row, conditions.RECOVERY, "summary")
        if summary and reported == recovery.promotion:  # the device also knows the age of its copy
            recovery = replace(recovery, state=summary)
        others = tuple(each for each in row.conditions if each.kind not in REMEDY_CONDITIONS)
        has_remedy_in_note = any(each.status.hold for each in own)
        note = "" if has_remedy_in_note else row.data_note
        row = replace(row, reason="", data_note=note, conditions=others)
    return row.with_note(recovery.text, *recovery.to_conditions())


def _with_lost_target_advice(
    row: ReplicaRow, deployment: Deployment | None, sources: Iterable[DeviceStatus]
) -> ReplicaRow | None:
    """Add how to start an unreplicated replica from the data that the source of a move has."""
    workload = deployment.workloads_by_name.get(row.workload) if deployment else None
    if deployment is None or workload is None or not row.node:
        return None
    if replicated_data.replicating_workload(deployment, workload):
        return None
    for source in sources:
        intact = (e for e in source.data or () if row.slot in e.slots and not e.is_damaged)
        if any(each.role == "copy" or each.move == "handed-over" for each in intact):
            unit = data_moves.replicated_workloads(deployment, workload)
            volume = min(volumes.all_named_volumes(unit), default="VOLUME")
            promotion = Promotion(f"{deployment.name}/{volume}", source.name)
            commands = [promotion.command]
            if source.scheduling != "active":
                commands.insert(0, f"edgectl node uncordon {source.name}")
            steps = ", then ".join(f"`{each}`" for each in commands)
            copy = f"the copy on {source.name}, without what it wrote on {row.node} since"
            text = f"its data was being moved; to start from {copy}, run {steps}"
            return row.with_note(text, promotion.to_condition(), conditions.advise(commands[0]))
    return None
