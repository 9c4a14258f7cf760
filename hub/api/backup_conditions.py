"""Adds the backup status to the API rows of the replicas whose workload has a `backup` table."""

from collections.abc import Mapping
from functools import lru_cache

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.model import Run, conditions, substitution
from edge.model.backup_status import BackupStatus
from edge.names import NodeName
from edge.placement import data_moves, leaders
from edge.runs import schedule
from edge.util.units import HOUR, MINUTE
from hub.fleet import backup_records
from hub.fleet.backup_records import VolumeBackup
from hub.store.state import FleetView

GRACE_MIN = 5 * MINUTE
GRACE_MAX = 12 * HOUR


def with_backups(rows: list[ReplicaRow], view: FleetView) -> list[ReplicaRow]:
    """Return the replica rows, with the backup status added to those that have backups."""
    revisions = (*view.targets.deployments.values(), *view.targets.previous.values())
    owners = {(each.name, w.name) for each in revisions for w in each.workloads if w.backup}
    if not owners:
        return rows
    newest = backup_records.newest_by_volume(view.backups)
    return [
        _with_backup(row, view, newest) if (row.deployment, row.workload) in owners else row
        for row in rows
    ]


def _with_backup(
    row: ReplicaRow, view: FleetView, newest: Mapping[str, VolumeBackup]
) -> ReplicaRow:
    deployment = view.cache.history.deployment(row.deployment, row.wanted)
    workload = deployment.workloads_by_name.get(row.workload) if deployment else None
    device = view.statuses.get(NodeName(row.node))
    if not (deployment and workload and workload.backup and device):
        return row
    enabled_at = max(deployment.issued_at, view.join_time(device))
    unreported = VolumeBackup(volume="", record=None, at=enabled_at)
    reported = device.report.backups if device.report else ()
    slot = leaders.lease_of(row.slot, device.site) if workload.leader else row.slot
    if workload.leader and all(each.slot != slot for each in reported):
        return row  # a standby makes no backups
    status = next((e for e in reported if e.slot == slot), BackupStatus(slot, ()))
    names = sorted(data_moves.backed_up_volumes(deployment, workload)) or status.volumes
    known = (newest.get(backup_records.volume_key(slot, name), unreported) for name in names)
    oldest = min(known, key=lambda each: each.at, default=unreported)
    texts = substitution.site_texts(workload.site_values, device.site, device.site_values)
    backup = substitution.fill_in_settings(workload.backup, texts)
    stale_at = _stale_at(backup.at, backup.zone, oldest.at // MINUTE * MINUTE)
    condition = conditions.create(
        conditions.BACKUP,
        "stored" if oldest.record else "none",
        since=f"{oldest.at:.0f}",
        stale_at=f"{stale_at:.0f}",
        problem=status.problem,
        other_history=status.other_history,
        volume=min(names, default=""),
    )
    if restore := conditions.find(row, conditions.RESTORE):
        if restore.code == "running" and status.problem:  # restic is still retrying
            row = replace(row, reason=f"{row.reason}; {status.problem}")
    elif not (row.data_note or row.state == "unknown"):
        row = replace(row, data_note=status.problem)
    return row.with_note("", condition)


@lru_cache(maxsize=1024)  # a workload may run on thousands of devices
def _stale_at(at: str, zone: str, after: float) -> float:
    """Return the time from which a replica's backup is overdue, if the last one was at ``after``.

    ``at`` is the backup schedule and ``zone`` its time zone. The next scheduled backup may be late
    by three quarters of the schedule's interval, between `GRACE_MIN` and `GRACE_MAX`. That allows
    for its random delay, the upload and retries.
    """
    run = Run(at=at, zone=zone)
    due_at = schedule.next_scheduled_time(run, after) or after
    following = schedule.next_scheduled_time(run, due_at) or due_at
    return due_at + min(max((following - due_at) * 3 / 4, GRACE_MIN), GRACE_MAX)
