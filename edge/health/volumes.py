"""Data that was left behind, has diverged or vanished, is not copied, or could not move."""

from collections.abc import Iterable, Iterator

from edge import replicated_data
from edge.api.nodes import NodeRow
from edge.health.problems import Kind, Problem, deployment_subject, device_subject
from edge.health.rows import FleetRows
from edge.model.replication import TAILS_FEATURE
from edge.names import deployment_of
from edge.placement import data_moves, replicated, volumes
from edge.replicated_data import DeviceData, ReplicatedUnit
from edge.text_utils import join_truncated

MAX_NAMED_VOLUMES = 3  # in one message
BLOCKED_ADVICE = "upgrade the site's devices, or remove diverged versions; see `edgectl volumes`"


def check_lost_data(rows: FleetRows) -> Iterator[Problem]:
    yield from _vanished_volumes(rows)
    for volume in rows.left_behind:
        device = rows.devices.get(volume.node)
        subject = deployment_subject(volume.slot, device.site if device else "")
        summary = f"{volume.summary}; {volume.remedies}"
        yield Problem(Kind.VOLUME_LEFT_BEHIND, subject, "error", summary, volume.command)
    for name in rows.detached:
        summary = f"no replica mounts the data in {name} any more"
        advice = "mount the volume in the manifest, or delete its data: edgectl volumes remove"
        yield Problem(Kind.VOLUME_DETACHED, deployment_subject(name), "notice", summary, advice)


def _vanished_volumes(rows: FleetRows) -> Iterator[Problem]:
    """Yield the units of existing deployments that lost all files of a volume across a boot."""
    devices = _device_data(rows, (each for each in rows.devices.values() if each.data))
    reports = replicated_data.list_reports(devices)
    for holder in (each for each in reports if each.status.hold == "vanished"):
        status = holder.status
        name = deployment_of(status.slots[0])
        if name not in rows.ledger.deployments:
            continue
        nearby = [each for each in reports if each.site == holder.site]
        recovery = replicated.find_recovery(nearby, status.slots[0], status.volumes)
        unit = f"{name}/{min(status.volumes, default='VOLUME')}@{holder.node}"
        names = " or ".join(status.volumes[:MAX_NAMED_VOLUMES])
        names += " or another" if status.volumes[MAX_NAMED_VOLUMES:] else ""
        remedy = recovery.remedy if recovery else "check that device's disk"
        yield Problem(
            Kind.VOLUME_VANISHED,
            deployment_subject(unit, holder.site),
            "error",
            f"all files of volume {names} of {name} vanished when {holder.node} booted; {remedy}",
            (recovery.command if recovery else "") or "edgectl volumes",
        )


def check_diverged(rows: FleetRows) -> Iterator[Problem]:
    """Yield the versions that devices kept when another became the original, unless mounted."""
    for device in rows.devices.values():
        for stored in device.volumes or ():
            deployment = rows.effective.get(stored.deployment)
            if deployment is None or not data_moves.is_diverged_volume(stored.volume):
                continue
            if volumes.workloads_owning_volume(deployment.workloads, stored.volume):
                continue
            name = f"{stored.deployment}/{stored.volume}@{device.name}"
            origin = data_moves.original_volume_name(stored.volume, deployment.workloads)
            summary = (
                f"volume {name} has diverged: it may have writes that the running replica lacks"
            )
            if (
                replicated_data.uses_replication([deployment])
                and TAILS_FEATURE not in device.features
            ):
                summary += f"; {_describe_standby_limit(device, deployment.name, origin)}"
            yield Problem(
                Kind.VOLUME_DIVERGED,
                deployment_subject(name, device.site),
                "error",
                summary,
                replicated.version_advice(f"{stored.deployment}/{origin}@{device.name}"),
            )


def _is_at_standby_limit(device: NodeRow, deployment: str, names: Iterable[str]) -> bool:
    count = data_moves.count_diverged(device.volumes or (), deployment, names)
    return count >= data_moves.MAX_DIVERGED_VOLUMES and TAILS_FEATURE not in device.features


def _describe_standby_limit(device: NodeRow, deployment: str, volume: str) -> str:
    limit = f"{data_moves.MAX_DIVERGED_VOLUMES} diverged versions"
    if _is_at_standby_limit(device, deployment, [volume]):
        return f"{device.name} cannot be a standby until it has fewer than {limit}"
    return f"{device.name} will stop being a standby at {limit}"


def check_replication(rows: FleetRows) -> Iterator[Problem]:
    """Yield replicated workloads with a copy that is missing or older than ``max_lag``."""
    if not replicated_data.uses_replication((*rows.effective.values(), *rows.previous.values())):
        return
    devices = _device_data(rows, rows.devices.values())
    for unit in replicated_data.find_expected_units(
        rows.effective, devices, rows.replicas, rows.previous
    ):
        kind = _classify_lag(rows, unit)
        if kind is None:
            continue
        summary = unit.summary
        advice = BLOCKED_ADVICE if kind is Kind.REPLICATION_BLOCKED else unit.advice
        site = unit.device.site
        if not unit.copies and len(rows.devices_by_site.get(site, ())) == 1:
            summary = f"{unit.slot} has no copy: {unit.device.name} is the only device at its site"
            advice = f"add a device at site {site}, or deploy without `replicate` there"
        yield Problem(
            kind,
            deployment_subject(unit.slot, site),
            "notice" if kind is Kind.FIRST_SYNC else "error",
            summary,
            advice,
            can_start_alert=unit.device.is_reporting,
        )


def _classify_lag(rows: FleetRows, unit: ReplicatedUnit) -> Kind | None:
    """Return None within ``max_lag``, unless there is no copy and no neighbour accepts one."""
    if not unit.is_behind and any(copy.age is not None for copy in unit.copies):
        return None
    name = deployment_of(unit.slot)
    deployment = rows.effective.get(name)
    names = replicated.replicated_volumes(deployment, unit.slot) if deployment else ()
    site = rows.devices_by_site.get(unit.device.site, ())
    neighbours = [each for each in site if each.reporting and each.name != unit.device.name]
    if neighbours and all(_is_at_standby_limit(each, name, names) for each in neighbours):
        return Kind.REPLICATION_BLOCKED
    if not unit.is_behind:
        return None
    if unit.is_syncing_first_copy:
        return Kind.FIRST_SYNC
    return Kind.REPLICATION_LAG if unit.copies else Kind.NO_COPY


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
            report_age=rows.now - rows.reported_at.get(row.name, row.last_seen),
            data=row.data or (),
        )
        for row in devices
    ]
