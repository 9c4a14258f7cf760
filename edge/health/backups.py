"""Checks for overdue or failing backups, and for replicas that lack their backup's data."""

from collections.abc import Iterator

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.health.problems import Kind, Problem, Severity, deployment_subject, replica_subject
from edge.health.rows import FleetRows
from edge.model import Run, conditions
from edge.placement import data_moves, slot_kinds, volumes
from edge.runs import schedule
from edge.util.units import format_duration

SNAPSHOT_ID_LENGTH = 8  # as restic and `edgectl volumes` show it
TIME_DIGITS_MAX = 12


def check_backups(rows: FleetRows) -> Iterator[Problem]:
    for row in (each for each in rows.current_replicas if each.conditions):
        yield from replica_problems(row, rows.now)
    for name, newest in rows.ledger.deployments.items():
        yield from _check_stopped(rows.effective.get(name, newest), rows)


def _check_stopped(deployment: Deployment, rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each stopped workload whose last writes are not backed up."""
    for workload in deployment.workloads:
        backup = workload.backup
        if backup is None or slot_kinds.is_active(workload):
            continue
        run = Run(at=backup.at, zone=backup.zone)
        due_at = schedule.next_scheduled_time(run, deployment.issued_at)
        names = volumes.all_data_volumes(data_moves.replicated_workloads(deployment, workload))
        stored = (each for device in rows.devices.values() for each in device.volumes or ())
        has_data = any(e.deployment == deployment.name and e.volume in names for e in stored)
        if has_data and due_at is not None and due_at < rows.now:
            name = f"{deployment.name}/{workload.name}"
            summary = f"{name} is stopped, so its writes since the last backup are not backed up"
            advice = f"run `edgectl start {name}`, or save its data with `edgectl volumes backup`"
            yield Problem(Kind.BACKUP_STALE, deployment_subject(name), "warning", summary, advice)


def replica_problems(row: ReplicaRow, now: float) -> Iterator[Problem]:
    """Yield the problems of a replica's backups; none while it is restoring one."""
    condition = conditions.find(row, conditions.BACKUP)
    if condition is None or conditions.find(row, conditions.RESTORE):
        return
    values = condition.values
    subject = replica_subject(row)
    name = f"{row.slot} on {row.node}"
    is_unreachable = row.state == "unknown"  # backups go on without the hub
    severity: Severity = "uncertain" if is_unreachable else "error"
    if snapshot := values.get("other_history", "")[:SNAPSHOT_ID_LENGTH]:
        summary = (
            f"{name} lacks the data of backup {snapshot}: it started empty, or from an old disk"
        )
        promotion = conditions.Promotion(f"{row.deployment}/{values.get('volume')}", row.node)
        advice = (
            f"to set the current data aside, run `{promotion.command} --from {snapshot}`;"
            " to keep it, remove the earlier backups with `restic forget`"
        )
        yield Problem(Kind.BACKUP_NOT_RESTORED, subject, severity, summary, advice)
    cause = values.get("problem", "")
    is_stale = 0 < _parse_time(values.get("stale_at", "")) < now
    if is_stale:
        age = format_duration(now - _parse_time(values.get("since", "")))
        summary = f"the last backup of {name} is {age} old"
        if condition.code == "none":
            summary = f"{name} has no backup after {age}"
        summary += f": {cause}" if cause else ""
        yield Problem(Kind.BACKUP_STALE, subject, severity, summary, f"edgectl why {row.slot}")
    if cause:
        severity = "uncertain" if is_unreachable or is_stale else "warning"
        advice = "fix the cause; the device tries again by itself"
        yield Problem(Kind.BACKUP_FAILED, subject, severity, f"{name}: {cause}", advice)


def describe_backups(row: ReplicaRow, now: float) -> str:
    """Return the problems of a replica's backups, or else the age of the last one, or "".

    For an unreachable device, the age is followed by the problems that it last reported.
    """
    condition = conditions.find(row, conditions.BACKUP)
    if condition is None:
        return ""
    problems = list(replica_problems(row, now))
    if current := [each.summary for each in problems if each.needs_attention]:
        return "; ".join(current)
    age = format_duration(max(0.0, now - _parse_time(condition.values.get("since", ""))))
    text = "no backup yet" if condition.code == "none" else f"last backup {age} ago"
    if reported := [each.summary for each in problems if each.kind is not Kind.BACKUP_STALE]:
        text += f"; at its device's last report, {'; '.join(reported)}"
    return text


def last_backup_time(row: ReplicaRow) -> float | None:
    """Return when a replica was last backed up: 0 for never, and None if it has no `backup`."""
    condition = conditions.find(row, conditions.BACKUP)
    if condition is None:
        return None
    return 0 if condition.code == "none" else _parse_time(condition.values.get("since", ""))


def _parse_time(text: str) -> int:
    return int(text) if text.isdecimal() and len(text) <= TIME_DIGITS_MAX else 0
