"""Data that was left behind, has diverged or vanished, is not copied, or could not move."""

from collections.abc import Iterable, Iterator

from edge import replicated_data
from edge.api.nodes import NodeRow
from edge.health.problems import Kind, Problem, deployment_subject, device_subject
from edge.health.rows import FleetRows
from edge.replicated_data import DeviceData
from edge.text_utils import join_truncated


def check_lost_data(rows: FleetRows) -> Iterator[Problem]:
    devices = _device_data(rows, (e for e in rows.devices.values() if e.data or e.volumes))
    for vanished in replicated_data.find_vanished_volumes(rows.ledger.deployments, devices):
        subject = deployment_subject(vanished.name, vanished.site)
        yield Problem(Kind.VOLUME_VANISHED, subject, "error", vanished.summary, vanished.advice)
    for volume in rows.left_behind:
        device = rows.devices.get(volume.node)
        subject = deployment_subject(volume.slot, device.site if device else "")
        summary = f"{volume.summary}; {volume.remedies}"
        yield Problem(Kind.VOLUME_LEFT_BEHIND, subject, "error", summary, volume.command)
    for diverged in replicated_data.find_diverged_volumes(rows.effective, devices):
        subject = deployment_subject(diverged.name, diverged.site)
        yield Problem(Kind.VOLUME_DIVERGED, subject, "error", diverged.summary, diverged.advice)
    for name in rows.detached:
        summary = f"no replica mounts the data in {name} any more"
        advice = "mount the volume in the manifest, or delete its data: edgectl volumes remove"
        yield Problem(Kind.VOLUME_DETACHED, deployment_subject(name), "notice", summary, advice)


def check_replication(rows: FleetRows) -> Iterator[Problem]:
    """Yield replicated workloads with a copy that is missing or older than ``max_lag``."""
    if not replicated_data.uses_replication((*rows.effective.values(), *rows.previous.values())):
        return
    devices = _device_data(rows, rows.devices.values())
    for unit in replicated_data.find_lagging_units(
        rows.effective, devices, rows.replicas, rows.previous
    ):
        yield Problem(
            Kind.FIRST_SYNC if unit.is_syncing_first_copy else Kind.REPLICATION_LAG,
            deployment_subject(unit.slot, unit.device.site),
            "notice" if unit.is_syncing_first_copy else "error",
            unit.summary,
            unit.advice,
            can_start_alert=unit.device.is_reporting,
        )


def check_moves(rows: FleetRows) -> Iterator[Problem]:
    """Yield planned moves that failed; their replicas run on the source device again."""
    for name, row in rows.devices.items():
        for data in row.data or ():
            if data.move == "failed":
                route = f"from {name} to {data.target}" if data.target else f"off {name}"
                summary = f"moving {join_truncated(data.slots)} {route} failed: {data.problem}"
                command = f"node drain {name}" if row.scheduling == "drained" else "move"
                advice = f"fix the cause, then run edgectl {command} again"
                yield Problem(Kind.MOVE_FAILED, device_subject(row), "notice", summary, advice)


def _device_data(rows: FleetRows, devices: Iterable[NodeRow]) -> list[DeviceData]:
    return [
        DeviceData(
            name=row.name,
            site=row.site,
            is_reporting=row.reporting,
            report_age=rows.now - row.last_seen,
            data=row.data or (),
            volumes=row.volumes or (),
        )
        for row in devices
    ]
