"""Backs up and restores a device's units on request, and tracks their schedules and problems.

Its coroutines await only the `ResticHost`, so the simulator can run them without an event loop.
"""

import hashlib
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import asynccontextmanager

from msgspec import Struct, json

from edge.errors import ConfigError, RuntimeFailure
from edge.model import Workload
from edge.model.backup_status import REPORTED_BACKUPS_MAX, BackupRecord, BackupStatus
from edge.placement import backups, slot_kinds
from node.backup import restore_choice, timing
from node.backup.failures import BackupError, BackupProblem, InterruptedRestoreError
from node.backup.repository import LocalCopy, UnitRepository
from node.backup.restic import ResticHost
from node.backup.restore_choice import Restore, RestoreChoice, StartEmpty, WaitForBackup
from node.backup.snapshots import SHORT_ID_LENGTH, BackupSnapshot, RepositoryListing
from node.backup.state import BackupStore, BackupTarget
from node.desired.agent import Agent
from node.device.state_files import StateFolder
from node.lazy_service import OptionalService
lazy from edge.remote.bodies import ListedBackup, ReadVersionRequest
lazy from node.backup.reading import SnapshotReader

HASH_LENGTH = 16
CLOCK_POLL_INTERVAL = 300.0
"""The longest wait, because the wall clock may be corrected meanwhile."""

LOGIN_PROBLEMS = frozenset({"denied", "unreachable", "wrong-password"})


class _Delay(Struct, frozen=True, kw_only=True):
    """The time ``until`` which a unit's first backup, or the retry of a failed one, must wait.

    The delay no longer applies once the backup settings or secrets differ from ``settings``.
    """

    settings: object
    until: float
    failures: int = 0
    is_retest: bool = False
    """Whether the settings have changed since the last attempt failed."""


class BackupManager(OptionalService):
    """Runs backups and restores. The caller runs one at a time for each unit, and may cancel it."""

    def __init__(
        self,
        agent: Agent,
        host: ResticHost,
        folder: StateFolder,
        clock: Callable[[], float],
        on_change: Callable[[], None],
    ) -> None:
        """Create the manager. ``clock`` is seconds since boot; ``on_change`` requests a report."""
        self._agent = agent
        self._host = host
        self._store = BackupStore(folder)
        self._clock = clock
        self._on_change = on_change
        self._targets: tuple[BackupTarget, ...] = ()
        self.leaderless: tuple[BackupTarget, ...] = ()
        """The units whose backups this device only lists, because their site has no leader."""
        self._delays: dict[str, _Delay] = {}
        self._retrying: dict[str, BackupProblem] = {}
        """Replica ID → the error that its restic is retrying."""
        self._unmaintained: dict[str, RepositoryListing] = {}

    def keep_only(self, targets: Iterable[BackupTarget]) -> None:
        """Set the units that this device backs up or restores, and forget all others."""
        ordered = tuple(sorted(targets, key=lambda each: each.slot))
        if ordered == self._targets:
            return
        self._targets = ordered
        slots = {each.slot for each in ordered}
        self._delays = {k: v for k, v in self._delays.items() if k in slots}
        newest = self._agent.ledger.site_revisions.values()
        revisions = (*newest, *self._agent.revisions.values())
        self._store.keep_deployments({each.name for each in revisions})
        cached = {each.name for each in newest if backups.find_owner(each.workloads)}
        self._host.keep_caches(cached | {each.deployment for each in ordered})
        self._on_change()

    def statuses(self) -> tuple[BackupStatus, ...]:
        return tuple(map(self.status, self._targets[:REPORTED_BACKUPS_MAX]))

    def list_backups(self) -> Iterator[ListedBackup]:
        """Yield the complete snapshots that each repository had when it was last opened."""
        for target in (*self._targets, *self.leaderless):
            state = self._store.get(target)
            record = state.last or state.expected
            listed = self._store.load_listing(target)
            history = record.history if record else None
            if listed and target in self.leaderless:  # another device has made the last backup
                history = listed[-1].tags.history
            for snapshot in listed:
                yield ListedBackup(
                    id=snapshot.id,
                    deployment=target.deployment,
                    volumes=snapshot.tags.volumes,
                    counter=snapshot.tags.counter,
                    taken_at=snapshot.taken_at,
                    revision=snapshot.tags.revision,
                    size=snapshot.tags.size,
                    is_other_history=snapshot.tags.history != history,
                )

    def seconds_until_due(self, target: BackupTarget, history: str) -> float:
        """Return 0 if a unit's backup is due, or else the seconds until the next check.

        ``history`` is the ID of the lineage of the unit's data. If the last backup has another ID,
        it is of different data, so a new backup does not wait for the schedule. The same applies
        after a change of the repository, its credentials or the volumes.
        """
        state = self._store.get(target)
        source = self._source(target)
        delay = self._current_delay(target)
        has_backup = (
            state.last is not None
            and (state.history, state.last.address) == (history, self._address(target))
            and {*target.volumes} <= {*state.last.volumes}
            and self._store.has_used_access(target, self._access(target))
        )
        if has_backup and not state.problem:
            now = self._agent.device.clock()
            wait = timing.seconds_until_scheduled(target.backup, source, state.uploaded_at, now)
            return min(wait, CLOCK_POLL_INTERVAL)
        if delay is None:
            # Changed settings may have corrected an error, so they are tested at once.
            is_retest = state.problem is not None and target.slot in self._delays
            spread = 0.0 if is_retest else timing.first_delay(target.backup, source)
            until = self._clock() + spread
            delay = _Delay(settings=self._settings(target), until=until, is_retest=is_retest)
            self._delays[target.slot] = delay
        return min(max(0.0, delay.until - self._clock()), CLOCK_POLL_INTERVAL)

    def record_failure(self, target: BackupTarget, text: str) -> None:
        """Report that the local copy could not be made, and delay the next attempt."""
        self._fail_upload(target, BackupError("local", text), self._settings(target))

    async def remove_helpers(self) -> None:
        await self._host.remove_helpers()

    async def upload(self, target: BackupTarget, copy: LocalCopy) -> bool:
        """Upload a local copy; return whether that worked. A failure delays the next attempt."""
        settings = self._settings(target)
        access = self._access(target)
        taken_at = float(int(self._agent.device.earliest_time()))  # restic takes whole seconds
        try:
            async with self._open(target) as repository:
                await self._retest_login(target, repository)
                self._unmaintained[target.slot] = await repository.upload(copy, taken_at)
        except BackupError as error:
            self._fail_upload(target, error, settings)
            return False
        self._store.record_access(target, access)
        self._delays.pop(target.slot, None)
        return True

    async def _retest_login(self, target: BackupTarget, repository: UnitRepository) -> None:
        """End a login error as soon as new credentials work, because an upload can take hours."""
        delay = self._current_delay(target)
        problem = self._store.get(target).problem
        if delay and delay.is_retest and problem and problem.code in LOGIN_PROBLEMS:
            await repository.check_access()
            self._update(target, problem=None)

    async def check_repository(self, target: BackupTarget) -> str:
        """Open or create the repository as an upload would; return the problem, or ""."""
        settings = self._settings(target)
        try:
            async with self._open(target) as repository:
                await repository.check_access()
        except BackupError as error:
            self._fail_upload(target, error, settings)
            return str(error)
        return ""

    async def refresh_listing(self, target: BackupTarget) -> None:
        """Read the repository's list of snapshots for `list_backups`; a failure causes an event."""
        try:
            async with self._open(target) as repository:
                await repository.read_listing()
        except BackupError as error:
            self._agent.emit_event("failed", target.slot, error.as_problem("list backups").text)

    async def maintain(self, target: BackupTarget) -> None:
        """Verify the repository and remove its expired snapshots, once after each upload.

        The local copy of the volumes is not needed for this.
        """
        listing = self._unmaintained.pop(target.slot, None)
        if listing is None:
            return
        action = "verify the backups"
        problem = None
        try:
            async with self._open(target) as repository:
                await repository.check(listing)
                action = "remove old backups"
                await repository.remove_expired(listing)
        except BackupError as error:
            problem = error.as_problem(action)
        self._update(target, maintenance_problem=problem)

    async def find_restore(
        self, target: BackupTarget, record: BackupRecord | None, former: Collection[str] = ()
    ) -> RestoreChoice:
        """Decide whether a unit whose data no device has is restored, starts empty or waits.

        ``record`` is the last backup that the hub knows of, or None. This reads the repository's
        list of snapshots and saves any problem for the status report, but restores nothing.
        ``former`` has the IDs of the repositories that a removed site of the same name has used.
        """
        repository_id = ""
        problem = None
        try:
            async with self._open(target) as repository:
                repository_id = await repository.restic.read_id()
                listing = await repository.read_listing(repository_id)
            source = repository.source
            choice = restore_choice.choose_snapshot(listing, source, target.volumes, record)
            if isinstance(choice, Restore) and repository_id in former:
                choice = restore_choice.WAIT_FOR_OWN_REPOSITORY
        except BackupError as error:
            address = self._address(target)
            was_opened = bool(repository_id) or address == self._store.get(target).opened_address
            choice = restore_choice.choose_after_error(error, record, was_opened=was_opened)
            if error.code != "missing":  # the first upload creates the repository
                problem = error.as_problem("use the repository")
        changes: dict[str, object] = {"expected": record, "history": "", "problem": problem}
        if repository_id:
            changes["opened_address"] = repository.address
        if isinstance(choice, WaitForBackup):
            changes["problem"] = BackupProblem(choice.code, choice.reason)
        elif isinstance(choice, StartEmpty):
            changes["has_started_empty"] = True
        self._update(target, **changes)
        return choice

    async def restore(self, target: BackupTarget, snapshot_id: str, folder: str) -> BackupSnapshot:
        """Restore a snapshot into an existing folder, or raise `RuntimeFailure`.

        The caller must sync the folder to disk before it relies on it.
        """
        try:
            async with self._open(target) as repository:
                snapshot = await repository.restore(snapshot_id, folder)
        except BackupError as error:
            problem = error.as_problem(f"restore backup {snapshot_id[:SHORT_ID_LENGTH]}")
            text = problem.text
            if error.code == "damaged":
                text += f"; {restore_choice.OLDER_BACKUP_ADVICE}"
                now = self._agent.device.clock()
                self._update(target, maintenance_problem=problem, damaged_at=now)
            if error.code in {"unreachable", "denied"}:
                raise InterruptedRestoreError(text) from error
            raise RuntimeFailure(text) from error
        # Until the next upload, a replacement would restore the newest snapshot instead.
        self._delays.pop(target.slot, None)
        return snapshot

    @asynccontextmanager
    async def open_backup(self, request: ReadVersionRequest) -> AsyncIterator[SnapshotReader]:
        """Yield a reader of a backup that `list_backups` has listed. This changes no state."""
        wanted = request.source.id if request.source else ""
        matches = (
            target
            for target in (*self._targets, *self.leaderless)
            if target.deployment == request.deployment
            for snapshot in self._store.load_listing(target)
            if snapshot.id == wanted and request.volume in snapshot.tags.volumes
        )
        name = f"backup {wanted[:SHORT_ID_LENGTH]} of {request.title}"
        if (target := next(matches, None)) is None:
            raise ConfigError(f"cannot find {name}; see `edgectl volumes browse`")
        try:
            async with self._host.open(target.slot, self._helper(target), lambda _: None) as restic:
                yield SnapshotReader(restic.stream, wanted, request)
        except BackupError as error:
            raise RuntimeFailure(f"cannot read {name}: {error}") from error

    def _helper(self, target: BackupTarget) -> Workload:
        device = self._agent.device_status()
        if key := backups.missing_placeholder(target.workload, device):
            cause = f"@{{{key}}} in the backup table has no value on {device.name}"
            raise BackupError("local", f"{cause}; add that value or label")
        return backups.helper_on_device(target.workload, device)

    @asynccontextmanager
    async def _open(self, target: BackupTarget) -> AsyncIterator[UnitRepository]:
        def report_retry(error: BackupError | None) -> None:
            if error is None:
                self._retrying.pop(target.slot, None)
            else:
                self._retrying[target.slot] = error.as_problem("use the repository")
            self._on_change()

        helper = self._helper(target)
        try:
            async with self._host.open(target.slot, helper, report_retry) as restic:
                yield UnitRepository(
                    restic=restic,
                    store=self._store,
                    target=target,
                    address=self._address(target),
                    source=self._source(target),
                    device=self._agent.ledger.me[-HASH_LENGTH:],
                    clock=self._agent.device.clock,
                )
        finally:
            report_retry(None)

    def status(self, target: BackupTarget) -> BackupStatus:
        state = self._store.get(target)
        problem = self._retrying.get(target.slot) or state.problem or state.maintenance_problem
        return BackupStatus(
            slot=target.slot,
            volumes=target.volumes,
            last=state.last,
            problem=problem.text if problem else "",
            code=problem.code if problem else "",
            other_history=state.other_history,
        )

    def _fail_upload(self, target: BackupTarget, error: BackupError, settings: object) -> None:
        delay = self._current_delay(target)
        count = delay.failures + 1 if delay else 1
        until = self._clock() + timing.retry_delay(target.backup, count)
        self._delays[target.slot] = _Delay(settings=settings, until=until, failures=count)
        self._update(target, problem=error.as_problem("back up"))

    def _update(self, target: BackupTarget, **changes: object) -> None:
        self._store.update(target, **changes)
        self._on_change()

    def _current_delay(self, target: BackupTarget) -> _Delay | None:
        delay = self._delays.get(target.slot)
        return delay if delay and delay.settings == self._settings(target) else None

    def _settings(self, target: BackupTarget) -> object:
        return target.backup, self._address(target), self._agent.device.secret_versions()

    def _access(self, target: BackupTarget) -> str:
        """Return a hash of the repository's credentials: restic's variables, files and secrets.

        If it differs from the hash of the last upload, a backup is made early to test the new
        credentials.
        """
        helper = backups.helper_on_device(target.workload, self._agent.device_status())
        versions = self._agent.device.secret_versions()
        used = {name: versions.get(f"{target.deployment}/{name}") for name in helper.secrets}
        settings = json.encode((helper.env, helper.files, helper.secrets, used), order="sorted")
        return hashlib.sha256(settings).hexdigest()[:HASH_LENGTH]

    def _address(self, target: BackupTarget) -> str:
        address = backups.repository_on_device(target.workload, self._agent.device_status())
        return hashlib.sha256(address.rstrip("/").encode()).hexdigest()[:HASH_LENGTH]

    def _source(self, target: BackupTarget) -> str:
        """Return the tag that says whose data a snapshot is: fleet, deployment, site or device."""
        source = f"{self._agent.ledger.fleet}-{target.backup.fleet_id}/{target.deployment}"
        workload = target.workload
        if not (workload.every or workload.leader):
            return source
        device = self._agent.device_status()
        is_per_site = workload.leader or workload.every == slot_kinds.ONE_REPLICA_PER_SITE
        return f"{source}/{device.site if is_per_site else device.name}"
