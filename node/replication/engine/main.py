"""The replication process: the only part of Tutti that may write to volumes directly.

`edge-replication.service` runs it when the daemon connects to its socket. Without systemd, the
daemon starts it with a socket as standard input. It runs each job in a thread, and exits when the
daemon closes the connection; every job may be interrupted at any point.

Usage: ``python -m node.replication.engine.main RUN_FOLDER [--resume]``
"""

from edge.install import extras

if __name__ == "__main__":  # these optional modules would take over 1 MiB
    extras.import_without("shutil", "bz2", "lzma", "compression.zstd")
    extras.import_with_stubs("pathlib", extras.lazy_stubs("ipaddress"))
    extras.import_with_stubs(
        "msgspec", {"typing_extensions": None, **extras.lazy_stubs("msgspec.inspect", "textwrap")}
    )

import ctypes
import fcntl
import os
import select
import shutil
import socket
import sqlite3
import sys
import threading
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import assert_never

import msgspec
from msgspec import Struct, field

from edge.errors import EdgeError, TemporaryError, Unreachable, WireError
from edge.util import files
from node.replication.engine import (
    copy_store,
    file_removal,
    freezer,
    hard_links,
    jobs,
    markers,
    progress,
    regrouping,
    restored_xattrs,
    transfer,
)
from node.replication.engine.applier import Applier
from node.replication.engine.copy_store import CopyStore, Growth
from node.replication.engine.index import CopyIndex
from node.replication.engine.jobs import JobRequest, JobResult, PauseNotice, ProgressNotice
from node.replication.engine.operations import BATCH_MAX_BYTES, Operation
from node.replication.engine.points import exporting, freezing, preparing
from node.replication.engine.points.store import PointStore
from node.replication.engine.snapshots import PauseError, SnapshotTaker
from node.replication.engine.transfer import ReceiverState, Sender, SenderState
from node.replication.model import problem_codes

M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3
SYSTEMD_SOCKET = 3
"""The descriptor of the listening socket under systemd."""
REMOTE_ERRORS = (Unreachable, WireError, ConnectionError, TimeoutError)


class UnitState(Struct):
    """What the process remembers about one unit between jobs."""

    copy: ReceiverState
    senders: dict[str, SenderState] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)
    preparation_lock: threading.Lock = field(default_factory=threading.Lock)


class StoreState:
    """What the process remembers about the folder of all copies."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.points = PointStore(folder)
        self._units: dict[str, UnitState] = {}

    def unit(self, name: str) -> UnitState:
        return self._units.setdefault(name, UnitState(ReceiverState(CopyStore(self.folder / name))))


class JobRunner:
    """Runs one job, and sends its replies to the daemon."""

    def __init__(
        self, request: JobRequest, store: StoreState, sockets: list[socket.socket], notes: Path
    ) -> None:
        self._job = request.job
        self._progress_interval = request.progress_interval
        self._store = store
        self._state = store.unit(request.name)
        self._sockets = sockets
        self._notes = notes

    def run(self) -> None:
        with ExitStack() as stack:
            for each in self._sockets:
                stack.enter_context(each)
            if not isinstance(self._job, jobs.PointsJob | jobs.SpareJob):
                stack.enter_context(self._state.lock)
            try:
                result = self._perform_with_progress()
            except (OSError, EdgeError, sqlite3.Error, OverflowError) as error:
                result = JobResult(
                    problem=transfer.describe_error(error),
                    code=problem_codes.classify(error),
                    is_remote=isinstance(error, REMOTE_ERRORS),
                    has_pause_failed=isinstance(error, PauseError),
                )
            self._reply(msgspec.structs.replace(result, snapshot=self._state.copy.store.snapshot))
        _release_free_memory()

    def _perform_with_progress(self) -> JobResult:
        if not self._progress_interval:
            return self._perform()
        with progress.reporting(self._progress_interval, lambda: self._reply(ProgressNotice())):
            return self._perform()

    def _perform(self) -> JobResult:  # noqa: PLR0911 - one for each kind of job
        job = self._job
        state = self._state
        if isinstance(job, jobs.SendJob):
            with suppress(OSError):  # a device with a full disk can still send
                files.make_folder(self._store.folder)
            return Sender(
                job=job,
                connection=self._sockets[1],
                state=state.senders.setdefault(job.peer, SenderState()),
                folder=self._store.folder,
                notes=self._notes,
                check=self._check,
                on_pause=self._notify_pause,
            ).run()
        if isinstance(job, jobs.ReceiveJob):
            self._store.points.give_up_spares_if_low()
            return transfer.receive(job, self._sockets[1], state.copy, self._store.points)
        if isinstance(job, jobs.RemoveFilesJob):
            return file_removal.remove_files(job)
        if isinstance(job, jobs.RestoreXattrsJob):
            restored_xattrs.restore_xattrs(job)
            return JobResult()
        if isinstance(job, jobs.BackupJob):
            return self._back_up(job)
        if isinstance(job, jobs.SpareJob):
            return self._manage_spares(job)
        if isinstance(job, jobs.CheckJob | jobs.CompareJob | jobs.PointsJob | jobs.ExportJob):
            return self._query(job)
        state.copy.token = b""
        self._maintain(job, state.copy.store)
        return JobResult()

    def _query(
        self, job: jobs.CheckJob | jobs.CompareJob | jobs.PointsJob | jobs.ExportJob
    ) -> JobResult:
        match job:
            case jobs.CheckJob():
                return markers.check_volumes(self._store.folder, job)
            case jobs.CompareJob():
                return self._compare(job)
            case jobs.PointsJob():
                return JobResult(points=self._store.points.list_points())
            case jobs.ExportJob():
                folder = self._store.points.folder(job.deployment)
                return self._store.points.retry_without_spares(
                    lambda: exporting.export(job, folder, self._state.copy.store, self._check)
                )
            case _:
                assert_never(job)

    def _maintain(self, job: jobs.MaintenanceJob, copy: CopyStore) -> None:
        points = self._store.points
        match job:
            case jobs.InspectJob():
                copy.recover()
                points.drop_if_damaged(copy)
            case jobs.SealJob():
                copy.seal()
            case jobs.RenameJob(source, target):
                _rename(Path(source), Path(target), self._store.folder)
            case jobs.MarkJob(snapshot):
                with freezing.releasing(points, copy, job):
                    copy.mark(snapshot)
            case jobs.DeleteJob():
                with freezing.releasing(points, copy, job):
                    copy.delete()
                while self._state.senders:
                    self._state.senders.popitem()[1].clear()
            case jobs.RegroupJob():
                origin = self._store.unit(job.source).copy
                origin.token = b""
                folder = points.folder(job.unit.deployment)
                with folder.locked():
                    regrouping.regroup(job, origin.store, copy, folder)
            case _:
                assert_never(job)

    def _compare(self, job: jobs.CompareJob) -> JobResult:
        with closing(CopyIndex(self._store.folder)) as index:
            scan = SnapshotTaker(
                index=index,
                volumes=job.volumes,
                emit=lambda _: None,
                check=self._check,
                on_pause=self._notify_pause,
                notes=self._notes,
            )
            return JobResult(
                is_unchanged=markers.is_unchanged(self._store.folder, job, scan),
                unsynced_for=markers.unsynced_seconds(self._store.folder, job),
            )

    def _manage_spares(self, job: jobs.SpareJob) -> JobResult:
        if isinstance(job, jobs.DropSparesJob):
            self._store.points.give_up_spares()
            return JobResult()
        copy = self._state.copy.store
        folder = self._store.points.folder_of(copy)
        if folder and isinstance(job, jobs.CloneSizeJob):
            return JobResult(needed_bytes=preparing.clone_size(folder, copy))
        if folder and self._state.preparation_lock.acquire(blocking=False):
            try:
                preparing.prepare(folder, copy)
            finally:
                self._state.preparation_lock.release()
        return JobResult()

    def _back_up(self, job: jobs.BackupJob) -> JobResult:
        copy = self._state.copy.store
        controls = freezer.find_controls(job.writers)
        files.make_folder(copy.data)
        with (
            closing(CopyIndex(self._store.folder)) as index,
            Applier(copy.data, keeps_set_id=True) as applier,
        ):

            def emit(batch: list[Operation]) -> None:
                self._store.points.retry_without_spares(
                    lambda: copy_store.require_space(copy.data, Growth().plus(batch))
                )
                applier.apply(batch)

            taker = SnapshotTaker(
                index=index,
                volumes=job.volumes,
                emit=emit,
                check=self._check,
                on_pause=self._notify_pause,
                notes=self._notes,
                keeps_set_id=True,
            )
            taker.precopy()
            taker.finish_paused(controls)
            taker.confirm()
        for volume in job.volumes:
            hard_links.restore_links(copy.data / volume)
        return taker.result(is_committed=True)

    def _check(self) -> None:
        """Raise if the daemon has cancelled the job, which it does by closing its socket."""
        if select.select(self._sockets[:1], [], [], 0)[0]:
            raise TemporaryError("cancelled")

    def _notify_pause(self, is_paused: bool) -> None:
        self._reply(PauseNotice(is_paused))

    def _reply(self, message: PauseNotice | ProgressNotice | JobResult) -> None:
        with suppress(OSError):  # the daemon has exited
            self._sockets[0].send(msgspec.msgpack.encode(message))


def _reuse_large_buffers() -> None:
    """Keep glibc from unmapping each batch's buffers: page faults would double a sync's cost."""
    if mallopt := getattr(ctypes.pythonapi, "mallopt", None):
        mallopt(M_MMAP_THRESHOLD, BATCH_MAX_BYTES)
        mallopt(M_TRIM_THRESHOLD, 4 * BATCH_MAX_BYTES)


def _release_free_memory() -> None:
    """Return a job's buffers to the kernel. glibc keeps them; other C libraries lack this call."""
    if trim := getattr(ctypes.pythonapi, "malloc_trim", None):
        trim(0)


def _rename(source: Path, target: Path, store: Path) -> None:
    if source.exists():
        if source.is_relative_to(store) and not target.is_relative_to(store):
            hard_links.restore_links(source)
        source.rename(target)
    for folder in (target.parent, source.parent):
        if folder.exists():
            files.sync_folder(folder)


def serve(daemon: socket.socket, notes: Path) -> None:
    """Start the daemon's jobs until it closes the connection."""
    stores: dict[str, StoreState] = {}
    while True:
        message, descriptors, _, _ = socket.recv_fds(daemon, jobs.MESSAGE_MAX_BYTES, 2)
        if not message:
            return
        request = msgspec.msgpack.decode(message, type=JobRequest)
        if request.store not in stores:  # backups that an earlier process left
            shutil.rmtree(Path(request.store, jobs.BACKUPS_FOLDER), ignore_errors=True)
            stores[request.store] = StoreState(Path(request.store))
        store = stores[request.store]
        sockets = [socket.socket(fileno=each) for each in descriptors]
        threading.Thread(target=JobRunner(request, store, sockets, notes).run, daemon=True).start()


def main() -> None:
    """Serve one daemon. With ``--resume``, only resume the containers that are still paused."""
    notes = Path(sys.argv[1])
    files.make_folder(notes)
    _reuse_large_buffers()
    with (notes / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the previous daemon's process may still be exiting
        freezer.resume_all(notes)
        if "--resume" in sys.argv:
            return
        is_activated = os.environ.get("LISTEN_PID") == str(os.getpid())
        daemon = socket.socket(fileno=SYSTEMD_SOCKET if is_activated else 0)
        daemon = daemon.accept()[0] if is_activated else daemon
        with suppress(ConnectionError):
            serve(daemon, notes)
        with freezer.pause_lock(notes):  # no container is paused, and no thread can pause one
            os._exit(0)


if __name__ == "__main__":
    main()
