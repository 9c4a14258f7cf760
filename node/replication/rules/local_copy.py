"""Decides when a primary updates the copy on its own disk, and when that copy is uploaded.

The *local copy* gets the same syncs as a standby's copy. A unit without standbys takes its restore
points from it. A backup uploads the local copy, which must not change during the upload.
"""

import hashlib
from collections.abc import Container

from msgspec import Struct

from node.replication.model.inputs import UnitInput
from node.replication.model.models import Marks, Snapshot, Unit
from node.replication.model.orders import LocalSync, OrderResult
from node.replication.model.records import UnitRecord
from node.replication.rules.standbys import StandbySchedule
from node.replication.rules.updates import is_update_waiting

FOLDER_PREFIX = "local"
MAX_BACKUP_DELAY = 600.0
"""Seconds for which a backup waits for replicas that are starting, migrating or unhealthy."""
BACKUP_SYNC_ATTEMPTS = 3
"""A backup's sync is retried, because one failed pause may be due to a burst of writes."""
BACKUP_SYNC_RETRY_DELAY = 3.0
NEW_LEADER_DELAY = 15.0
"""Seconds for which a new leader postpones routine syncs, whose pause would prolong a failover."""


def folder_name(unit: Unit, existing: Container[str]) -> str:
    """Return the name of the folder for a unit's local copy.

    The name is a hash of one of the unit's volumes, so it survives a rename of the unit. A name
    among the ``existing`` folders is preferred.
    """
    volumes = (f"{unit.deployment}/{each}" for each in sorted(unit.all_volumes) or [unit.id])
    names = [FOLDER_PREFIX + hashlib.sha256(each.encode()).hexdigest()[:20] for each in volumes]
    return next((each for each in names if each in existing), names[0])


def replaces_standbys(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether the local copy, on the primary's own disk, stands in for standbys' copies.

    It does if the unit is configured without standbys, or has never had one. If the unit has lost
    its standbys, the local copy must not hide that a copy is missing.
    """
    if inputs.settings is None or not inputs.keeps_points:
        return False
    history = record.history
    had_standby = history.copy_epochs or any(each.sync for each in history.divergence.takeovers)
    return not (inputs.settings.copies and had_standby)


def describe_problem(problem: str) -> str:
    return f"cannot update the local copy of its volumes: {problem}"


class LocalCopyPlan(Struct, frozen=True, kw_only=True):
    """When the local copy is synced next, or which state of it to upload as a backup."""

    sync_at: float = float("inf")
    is_for_backup: bool = False
    upload: Snapshot | None = None
    upload_taken_at: float = 0.0
    backup_problem: str = ""


class LocalCopyRules(Struct):
    """Plans the syncs to the local copy, and tracks a due backup from its sync to its upload."""

    _due_since: float | None = None
    _copy: Snapshot | None = None
    """The result of the sync for this backup."""
    _taken_at: float = 0.0
    _exclude: tuple[str, ...] = ()
    """What `_copy` lacks. After an edit of ``exclude``, its upload would get the wrong tags."""
    _has_begun: bool = False
    _problems: tuple[str, ...] = ()
    _retry_at: float = 0.0
    _leading_since: float = float("inf")

    def step(self, inputs: UnitInput, marks: Marks, schedule: StandbySchedule) -> LocalCopyPlan:
        """Return when to sync the local copy next, or which snapshot of it to upload as a backup.

        Call this only while the data is in use here and is not moving. ``marks`` describe the
        data's last reboot and update, which can delay a backup.
        """
        backup = inputs.backup
        since = min(self._leading_since, inputs.now)
        self._leading_since = since if inputs.is_leading else float("inf")
        has_ended = self._has_begun and not backup.is_uploading
        is_obsolete = has_ended or self._exclude != backup.exclude
        if self._copy and (is_obsolete or not _may_upload(inputs, self._copy.marks, marks)):
            self._copy = None
        self._has_begun = self._copy is not None
        if self._copy or backup.is_uploading:
            self._due_since = None
            return LocalCopyPlan(upload=self._copy, upload_taken_at=self._taken_at)
        if len(self._problems) >= BACKUP_SYNC_ATTEMPTS:
            problem = describe_problem(self._problems[-1])
            self._problems = ()
            return LocalCopyPlan(backup_problem=problem)
        backup_at = self._backup_at(inputs, marks)
        sync_at = min(backup_at, schedule.local_due_at(inputs))
        if inputs.leader and not (backup.is_requested or is_update_waiting(inputs)):
            sync_at = max(sync_at, self._leading_since + NEW_LEADER_DELAY)
        return LocalCopyPlan(sync_at=sync_at, is_for_backup=backup_at <= inputs.now)

    def record(self, sync: LocalSync, result: OrderResult, now: float) -> None:
        """Record the result of the sync that updates the local copy for a backup."""
        self._retry_at = now + BACKUP_SYNC_RETRY_DELAY
        if not result.problem:
            self._copy = result.snapshot
            self._taken_at = result.taken_at or 0.0
            self._exclude = sync.exclude
            self._problems = ()
        elif result.code != "no-volumes":
            self._problems += (result.problem,)

    def _backup_at(self, inputs: UnitInput, marks: Marks) -> float:
        due_at = inputs.backup.due_at if _may_upload(inputs, marks, marks) else float("inf")
        if inputs.now < due_at:
            self._due_since = None
            return due_at
        if self._due_since is None:
            self._due_since = inputs.now
        can_wait = _is_unsettled(inputs, marks) and not inputs.backup.is_requested
        delay = MAX_BACKUP_DELAY if can_wait else 0.0
        return max(self._due_since + delay, self._retry_at)


def _may_upload(inputs: UnitInput, copied: Marks, marks: Marks) -> bool:
    local = inputs.local
    if not (inputs.backup.is_enabled and local.is_assigned and local.has_volumes):
        return False
    if inputs.is_part or inputs.is_following or not marks.history:
        return False
    is_current = (copied.revision, copied.history) == (marks.revision, marks.history)
    return is_current and not (inputs.lacks_lease or inputs.primary or is_update_waiting(inputs))


def _is_unsettled(inputs: UnitInput, marks: Marks) -> bool:
    """Return whether the data may be half initialised, half migrated or damaged by a boot."""
    local = inputs.local
    is_rolling_out = marks.is_updating and local.revision == marks.applied
    if local.is_updating or local.problem or (is_rolling_out and not local.has_failed_revision):
        return True
    if local.is_running:
        return marks.is_unverified or not local.is_healthy
    return marks.is_unverified and not local.is_healthy
