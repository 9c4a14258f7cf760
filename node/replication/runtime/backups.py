"""Starts and cancels the uploads and restores that the units' decisions ask for.

A unit does its other work, such as syncs, one piece at a time. Uploads and restores can take hours,
so they run alongside that work. `node.backup` is imported only when a unit needs it.
"""

import asyncio
from asyncio import Task
from collections.abc import Callable, Collection, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, Literal, Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.util.units import HOUR
from node.failover.loop import FailoverLoop
from node.replication.model.inputs import BackupInput, RestoreProgress, UnitDecision, UnitInput
from node.replication.model.models import Snapshot, Unit
from node.replication.model.orders import SendOrder
from node.replication.rules import backup_requests, promotion
from node.replication.rules.backup_requests import BackupRequest
from node.replication.rules.constraints import DecidedUnit
lazy from node.backup import failures, restore_choice, snapshots
lazy from node.backup.failures import InterruptedRestoreError
lazy from node.backup.manager import BackupManager
lazy from node.backup.repository import LocalCopy
lazy from node.backup.state import BackupTarget

# Without an alias, a field's annotation would load the import.
type LazyBackupManager = BackupManager


FIRST_RETRY_DELAY = 2.0
MAX_SEARCH_DELAY = 60.0
FIRST_DOWNLOAD_DELAY = 15.0
MAX_DOWNLOAD_DELAY = HOUR
"""The most seconds between attempts to restore; an attempt may download the backup again."""
REQUEST_POLL_INTERVAL = 0.5
LISTING_INTERVAL = 120.0
"""Seconds between two listings of the backups, while a site cannot elect a leader."""
Activity = Literal["", "upload", "maintenance", "restore", "listing"]


class BackupHost(Protocol):
    """What `BackupRunner` needs from the replication service: background tasks and folders.

    Its coroutines raise `EdgeError`.
    """

    def spawn(self, work: Coroutine[Any, Any, None]) -> Task[None]: ...

    async def local_copy_folder(self, unit: Unit) -> Path: ...

    async def open_staging(self, unit: Unit) -> Path:
        """Return the folder into which a unit's backup is restored; create it if it is missing."""

    async def clear_staging(self, unit: Unit) -> None: ...

    async def seal_staging(self, unit: Unit) -> Snapshot:
        """Check that a restored backup is complete, flush it to disk, and describe it."""


class _UnitWork(Struct):
    task: Task[None] | None = None
    activity: Activity = ""
    is_cancelled: bool = False
    progress: RestoreProgress = RestoreProgress()
    settings: object = None
    """The settings of the last attempt to restore. If they change, the next one starts at once."""
    table: object = None
    retry_delay: float = 0.0
    retry_at: float = 0.0
    requests: list[BackupRequest] = []
    is_copying: bool = False
    """Whether the local copy is being updated."""

    def end_requests(self, until: float, *, snapshot: str = "", problem: str = "") -> None:
        """Finish the operators' backup requests that were made up to the time ``until``.

        Each gets either ``snapshot``, the ID of the restic snapshot, or the error text ``problem``.
        """
        for request in (each for each in self.requests if each.at <= until):
            request.snapshot = snapshot
            request.problem = problem
        self.requests = [each for each in self.requests if not each.has_ended]

    def cancel(self) -> None:
        if self.task and not self.is_cancelled:  # a second cancel would interrupt its clean-up
            self.is_cancelled = True
            self.task.cancel()


class BackupRunner(Struct):
    """Runs backup uploads and restores, at most one at a time for each unit."""

    loop: FailoverLoop
    host: BackupHost
    load_manager: Callable[[], LazyBackupManager]
    _work: dict[Unit, _UnitWork] = field(default_factory=dict)
    _is_used: bool = False
    _may_have_helpers: bool = True

    @property
    def uses_staging(self) -> bool:
        return any(e.activity == "restore" or e.progress.staged for e in self._work.values())

    def activities(self, unit: Unit) -> set[Activity]:
        """Return the kinds of backup work running on a unit's volumes, even under a former name."""
        return {v.activity for k, v in self._work.items() if v.task and k.overlaps(unit)}

    def observe(self, inputs: UnitInput, *, is_reserved: bool) -> BackupInput:
        """Return the state of a unit's backups: when the next is due, and any upload or restore.

        ``is_reserved`` means that an operator's command is working on the unit. The result then
        only says whether an upload is running.
        """
        backup = inputs.backup
        record = inputs.record
        activities = self.activities(inputs.unit)
        backup = replace(backup, is_uploading="upload" in activities)
        if is_reserved or not backup.is_enabled:
            return backup
        work = self._work.get(inputs.unit)
        if record and record.role == "primary" and inputs.local.is_assigned and not activities:
            if work and work.requests:
                return replace(backup, due_at=inputs.now, is_requested=True)
            history = _history_id(record.history.marks.history)
            wait = self._manager().seconds_until_due(_target(inputs), history)
            return replace(backup, due_at=inputs.now + wait)
        if work is None or (work.progress.starts_empty and work.settings != self._settings(inputs)):
            return backup
        return replace(backup, restore=work.progress)

    def follow(self, decided: Collection[DecidedUnit], reserved: Collection[str]) -> None:
        """Start or cancel backup uploads and restores to match the units' decisions.

        The units in ``reserved`` get neither, because an operator's command is working on them.
        """
        own = [each for each in decided if _is_responsible(each.inputs)]
        leaderless = [each for each in decided if _is_leaderless(each.inputs)]
        if own or leaderless or self._is_used:
            self._manager().keep_only(_target(each.inputs) for each in own)
            self._manager().leaderless = tuple(_target(each.inputs) for each in leaderless)
        active = {e.inputs.unit: e for e in (*own, *leaderless) if e.inputs.unit.id not in reserved}
        for unit in [each for each in self._work if each not in active]:
            self._work[unit].cancel()
            problem = "cannot back up: its workload or data has moved or changed meanwhile"
            self._work[unit].end_requests(self.loop.clock(), problem=problem)
            if self._work[unit].task is None:
                del self._work[unit]
        for unit, each in active.items():
            work = self._work.setdefault(unit, _UnitWork())
            if _is_leaderless(each.inputs):
                self._follow_listing(work, each.inputs)
                continue
            order = each.machine.order
            work.is_copying = isinstance(order, SendOrder) and order.local is not None
            self._follow_upload(work, each.inputs, each.machine.decision)
            self._follow_restore(work, each.inputs, each.machine.decision)

    async def back_up(self, inputs: UnitInput) -> str:
        """Back up a unit's present data; return the snapshot's ID, or raise `EdgeError`.

        An upload of older data finishes first. The backup goes on if the caller is cancelled.
        """
        work = self._work.get(inputs.unit)
        refusal = backup_requests.find_refusal(inputs)
        if refusal or work is None:
            raise ConfigError(f"cannot back up: {refusal or promotion.BUSY}")
        request = BackupRequest(self.loop.clock())
        work.requests.append(request)
        self.loop.wakeup.set()
        active_at = request.at
        while not request.has_ended:
            if work.is_copying or self.activities(inputs.unit):
                active_at = self.loop.clock()
            elif self.loop.clock() >= active_at + backup_requests.START_TIMEOUT:
                cause = "its data is being checked, copied or moved; see `edgectl ps`"
                work.end_requests(request.at, problem=f"cannot back up now: {cause}")
            await asyncio.sleep(REQUEST_POLL_INTERVAL)
        if request.problem:
            raise RuntimeFailure(request.problem)
        return request.snapshot

    async def check_repository(self, inputs: UnitInput) -> str:
        """Return why a unit's repository cannot be used, or ""."""
        if not (_is_responsible(inputs) or inputs.local.is_assigned):
            raise ConfigError("its workload does not run on this device")
        return await self._manager().check_repository(_target(inputs))

    async def remove_stale_helpers(self) -> None:
        """Remove leftover restic containers, so that none reads the local copy while it changes."""
        if self._is_used and self._may_have_helpers:
            await self._manager().remove_helpers()
            self._may_have_helpers = False

    async def stage(self, inputs: UnitInput, snapshot_id: str) -> Snapshot:
        """Restore a backup into a unit's staging folder, or raise `EdgeError`.

        restic checks the files that an interrupted attempt has left, and downloads only the rest.
        """
        manager = self._manager()
        await manager.remove_helpers()
        folder = await self.host.open_staging(inputs.unit)
        try:
            await manager.restore(_target(inputs), snapshot_id, str(folder))
            return await self.host.seal_staging(inputs.unit)
        except InterruptedRestoreError:
            raise
        except RuntimeFailure:
            await self.host.clear_staging(inputs.unit)  # it may have filled the disk
            raise

    def _manager(self) -> BackupManager:
        self._is_used = True
        return self.load_manager()

    def _follow_upload(self, work: _UnitWork, inputs: UnitInput, decision: UnitDecision) -> None:
        if decision.backup_problem:
            self._manager().record_failure(_target(inputs), decision.backup_problem)
            work.end_requests(inputs.now, problem=f"cannot back up: {decision.backup_problem}")
        if decision.upload and not self.activities(inputs.unit):
            upload = self._upload(work, inputs, decision.upload, decision.upload_taken_at)
            self._start(work, "upload", upload)
        elif work.activity == "upload" and not decision.upload:
            work.cancel()

    def _follow_listing(self, work: _UnitWork, inputs: UnitInput) -> None:
        if work.activity == "upload":
            work.cancel()
        elif not work.task and inputs.now >= work.retry_at:
            work.retry_at = inputs.now + LISTING_INTERVAL
            self._start(work, "listing", self._manager().refresh_listing(_target(inputs)))

    def _follow_restore(self, work: _UnitWork, inputs: UnitInput, decision: UnitDecision) -> None:
        table = _target(inputs).backup if decision.is_restoring else None
        if table is None or table != work.table:
            work.table = table
            work.settings = None
            work.progress = RestoreProgress()
            if work.activity == "restore":
                work.cancel()
        if table is None or work.progress.staged or self.activities(inputs.unit):
            return
        if (settings := self._settings(inputs)) != work.settings:
            work.settings = settings
            work.progress = RestoreProgress()
            work.retry_delay = 0.0
        elif work.progress.starts_empty or inputs.now < work.retry_at:
            return
        work.retry_at = inputs.now + FIRST_RETRY_DELAY
        self._start(work, "restore", self._restore(work, inputs))

    def _settings(self, inputs: UnitInput) -> object:
        backup = inputs.backup
        return backup.workload, backup.permit, self.loop.agent.device.secret_versions()

    def _start(self, work: _UnitWork, activity: Activity, run: Coroutine[Any, Any, None]) -> None:
        work.activity = activity
        work.is_cancelled = False
        self._may_have_helpers = True  # Podman may fail to remove this task's helper
        work.task = self.host.spawn(run)
        work.task.add_done_callback(partial(self._end, work))

    def _end(self, work: _UnitWork, _task: object) -> None:
        work.task = None
        work.activity = ""
        self.loop.wakeup.set()

    async def _upload(
        self, work: _UnitWork, inputs: UnitInput, copy: Snapshot, taken_at: float
    ) -> None:
        manager = self._manager()
        target = _target(inputs)
        folder = await self.host.local_copy_folder(copy.unit)
        history = _history_id(copy.marks.history)
        term = inputs.leader.term if inputs.leader else 0
        local = LocalCopy(
            folder=str(folder), history=history, revision=copy.marks.applied, term=term
        )
        try:
            is_stored = await manager.upload(target, local)
        except (OSError, EdgeError) as error:
            manager.record_failure(target, str(error))
            is_stored = False
        status = manager.status(target)
        if not (is_stored and status.last):
            work.end_requests(taken_at, problem=status.problem)
            return
        work.end_requests(taken_at, snapshot=status.last.snapshot)
        work.activity = "maintenance"
        self.loop.wakeup.set()
        await manager.maintain(target)

    async def _restore(self, work: _UnitWork, inputs: UnitInput) -> None:
        permit = inputs.backup.permit
        record = permit.record if permit else None
        former = permit.former_repositories if permit else ()
        try:
            choice = await self._manager().find_restore(_target(inputs), record, former)
            if isinstance(choice, restore_choice.StartEmpty):
                text = "found no backup, so its volumes start empty"
                work.progress = RestoreProgress(text, starts_empty=True)
            elif isinstance(choice, restore_choice.WaitForBackup):
                may_be_lost = choice.code in failures.LOSS_CODES
                work.progress = RestoreProgress(
                    choice.reason, is_blocked=True, may_be_lost=may_be_lost
                )
                self._retry_later(work, FIRST_RETRY_DELAY, MAX_SEARCH_DELAY)
            else:
                name = choice.snapshot.id[: snapshots.SHORT_ID_LENGTH]
                work.progress = RestoreProgress(f"restoring its volumes from backup {name}")
                staged = await self.stage(inputs, choice.snapshot.id)
                text = f"restored its volumes from backup {name}; later writes are lost"
                work.progress = RestoreProgress(text, staged=staged)
        except (OSError, EdgeError) as error:
            cause = error.__cause__
            code = cause.code if isinstance(cause, failures.BackupError) else "local"
            may_be_lost = code in failures.LOSS_CODES
            work.progress = RestoreProgress(str(error), is_blocked=True, may_be_lost=may_be_lost)
            self._retry_later(work, FIRST_DOWNLOAD_DELAY, MAX_DOWNLOAD_DELAY)

    def _retry_later(self, work: _UnitWork, shortest: float, longest: float) -> None:
        work.retry_delay = min(max(2 * work.retry_delay, shortest), longest)
        work.retry_at = self.loop.clock() + work.retry_delay


def _is_responsible(inputs: UnitInput) -> bool:
    """Return whether this device makes a unit's backups: it is the primary, or about to be."""
    if inputs.is_following and inputs.record:
        return False
    has_original = inputs.record is not None and inputs.record.role in {"primary", "promoting"}
    return inputs.backup.is_enabled and (has_original or inputs.local.is_assigned)


def _is_leaderless(inputs: UnitInput) -> bool:
    """Return whether a replica's site has had data, and now waits for a copy that may lead."""
    leader = inputs.leader
    is_waiting = leader is not None and leader.is_blocked and bool(leader.history)
    return is_waiting and inputs.backup.is_enabled and not _is_responsible(inputs)


def _target(inputs: UnitInput) -> BackupTarget:
    backup = inputs.backup
    assert backup.workload is not None  # noqa: S101 - it is enabled
    saved = tuple(each for each in inputs.unit.volumes if each not in backup.exclude)
    return BackupTarget(slot=backup.slot, workload=backup.workload, volumes=saved)


def _history_id(history: int) -> str:
    return f"{history:016x}"
