"""Drives the replication process as the daemon does, and compares folder trees."""

import hashlib
import os
import socket
import stat
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from node.replication.engine import jobs, main
from node.replication.engine.jobs import Job, JobRequest, JobResult, PauseNotice, Writer
from node.replication.model.lineage import Lineage, Position
from node.replication.model.models import Marks, Snapshot, SyncMode, Unit, VolumeSpec
from node.replication.runtime import process

KEY, VOLUME, COPY_NAME = bytes(range(32)), "data", "unit"
EXPORT_NAME = f"{jobs.STAGED_FOLDER}/{COPY_NAME}"
ENDED = "the process ended"
JOB_TIMEOUT = 600.0
REPLY_DECODER = msgspec.msgpack.Decoder(PauseNotice | JobResult)


def snapshot(sync: int, volumes: Sequence[str] = (VOLUME,)) -> Snapshot:
    return Snapshot(
        unit=Unit(id="till/db.1", slots=("till/db.1",), volumes=tuple(volumes)),
        volumes=tuple(VolumeSpec(name=each) for each in volumes),
        lineage=Lineage(epoch=1, generation=1),
        sync=sync,
    )


def command_of_commit(commit: str, folder: Path) -> tuple[str, ...]:
    """Return the command of a commit's engine on this Python, which needs no download."""
    folder.mkdir()
    export = ("git", "-c", "safe.directory=*", "archive", commit, "edge", "node")
    archive = subprocess.run(export, cwd=Path(__file__).parents[2], capture_output=True, check=True)
    subprocess.run(("tar", "-xC", folder), input=archive.stdout, check=True)
    return ("env", f"PYTHONPATH={folder}", *process.COMMAND)


def tcp_pair() -> tuple[socket.socket, socket.socket]:
    """Return both ends of a connection on loopback; the engine sets TCP options."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return socket.create_connection(server.getsockname()), server.accept()[0]


class RunningJob:
    """Waits for a job's result, and then closes its connection."""

    def __init__(self, replies: socket.socket, connection: socket.socket | None) -> None:
        self.replies, self.pauses = replies, 0
        self._connection, self._result = connection, JobResult(problem=ENDED)
        self._thread = threading.Thread(target=self._read_replies, daemon=True)
        self._thread.start()

    @property
    def is_done(self) -> bool:
        return not self._thread.is_alive()

    def result(self) -> JobResult:
        self._thread.join(JOB_TIMEOUT)
        assert self.is_done, "the job hangs"
        return self._result

    def _read_replies(self) -> None:
        with self.replies:
            while message := self.replies.recv(jobs.MESSAGE_MAX_BYTES):
                if isinstance(reply := REPLY_DECODER.decode(message), JobResult):
                    self._result = reply
                    break
                self.pauses += reply.is_paused
        if self._connection is not None:
            self._connection.close()


class Engine:
    """The replication process of one device.

    With ``command=None`` it is a thread, which starts faster and lets a test inject faults.
    """

    def __init__(
        self, store: Path, notes: Path, command: Sequence[str] | None = process.COMMAND
    ) -> None:
        self.store, self.notes, self._command = store, notes, command
        self.folder = store / COPY_NAME
        self.copy = self.folder / jobs.DATA_FOLDER / VOLUME
        self.start()

    def start(self) -> None:
        self.notes.mkdir(exist_ok=True)
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        if self._command is None:
            self._thread = threading.Thread(target=self._serve, args=(theirs,), daemon=True)
            self._thread.start()
            return
        with theirs:
            self.process = subprocess.Popen(
                (*self._command, str(self.notes)),
                stdin=theirs.fileno(),
                env={**os.environ, "MALLOC_ARENA_MAX": "1"},
            )

    def close(self) -> None:
        """End the process; a real one is killed."""
        if self._command is not None:
            self.process.kill()
            self.process.wait()
        self.disconnect()
        if self._command is None:
            self._thread.join()

    def disconnect(self) -> None:
        """Close the connection, as a daemon does that exits."""
        self._socket.close()

    def restart(self) -> None:
        self.close()
        self.start()

    def submit(
        self, job: Job, connection: socket.socket | None = None, name: str = COPY_NAME
    ) -> RunningJob:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        request = msgspec.msgpack.encode(JobRequest(store=str(self.store), name=name, job=job))
        with theirs:
            descriptors = [each.fileno() for each in (theirs, connection) if each]
            socket.send_fds(self._socket, [request], descriptors)
        return RunningJob(ours, connection)

    def run(self, job: Job, name: str = COPY_NAME) -> JobResult:
        """Run a job that must succeed."""
        result = self.submit(job, name=name).result()
        assert not result.problem, result.problem
        return result

    def inspect(self) -> Snapshot | None:
        return self.run(jobs.InspectJob()).snapshot

    def prepare(self) -> None:
        self.run(jobs.PrepareJob())

    def spares(self) -> list[Path]:
        """Return the volumes' folders that were written only to make a takeover quick."""
        return list(self.store.glob(f"{jobs.POINTS_FOLDER}/*/spare-*/{jobs.DATA_FOLDER}/*"))

    def points(self) -> tuple[jobs.PointInfo, ...]:
        return self.run(jobs.PointsJob(), jobs.POINTS_FOLDER).points

    def export(self, point: str, volume: str = VOLUME, deployment: str = "till", **part) -> Path:
        """Return a folder with one volume of a restore point; the next export replaces it."""
        self.run(jobs.ExportJob(deployment, (volume,), point, **part), EXPORT_NAME)
        return self.store / EXPORT_NAME / jobs.DATA_FOLDER / volume

    def _serve(self, daemon: socket.socket) -> None:
        with daemon:
            main.serve(daemon, self.notes)


@dataclass
class Sync:
    """Both jobs of one sync."""

    number: int
    sending: RunningJob
    receiving: RunningJob

    @property
    def sent(self) -> JobResult:
        return self.sending.result()

    @property
    def received(self) -> JobResult:
        return self.receiving.result()

    @property
    def problems(self) -> tuple[str, str]:
        return self.sent.problem, self.received.problem


@dataclass
class Pair:
    """A device with a volume, and its standby."""

    volume: Path
    sender: Engine
    receiver: Engine
    writers: tuple[Writer, ...] = ()
    more_volumes: dict[str, str] = field(default_factory=dict)
    syncs: int = 0
    verify: bool = False
    is_for_point: bool = False
    is_exact: bool = False
    marks: Marks = field(default_factory=Marks)
    marker: str = ""
    exclude: tuple[str, ...] = ()
    receive_options: dict[str, object] = field(default_factory=dict)

    def note_boot(self, *, is_retry: bool = False) -> None:
        """Make the next sync take a restore point; a retry continues the series."""
        boot = self.marks.boot + 1
        series = self.marks.boot_series if is_retry else boot
        self.marks = msgspec.structs.replace(self.marks, boot=boot, boot_series=series)

    def note_update(self, *, is_retry: bool = False) -> None:
        revision = self.marks.revision + 1
        series = self.marks.update_series if is_retry else revision
        self.marks = msgspec.structs.replace(self.marks, revision=revision, update_series=series)

    def start_sync(
        self, mode: SyncMode = "snapshot", ends: tuple[socket.socket, socket.socket] | None = None
    ) -> Sync:
        self.syncs += 1
        volumes, ends = {VOLUME: str(self.volume), **self.more_volumes}, ends or tcp_pair()
        send = jobs.SendJob(
            peer="n2",
            key=KEY,
            volumes=volumes,
            mode=mode,
            writers=self.writers,
            verify=self.verify,
            is_for_point=self.is_for_point,
            marker=self.marker,
            position=Position(1, self.syncs),
            exclude=self.exclude,
            is_exact=self.is_exact,
        )
        offered = msgspec.structs.replace(snapshot(self.syncs, tuple(volumes)), marks=self.marks)
        receive = jobs.ReceiveJob(
            key=KEY, snapshot=offered, is_exact=self.is_exact, **self.receive_options
        )
        return Sync(
            self.syncs, self.sender.submit(send, ends[0]), self.receiver.submit(receive, ends[1])
        )

    def sync(self, mode: SyncMode = "snapshot") -> Sync:
        """Run a sync that must succeed."""
        sync = self.start_sync(mode)
        assert sync.problems == ("", ""), sync.problems
        return sync


@contextmanager
def pair_in(
    folder: Path,
    command: Sequence[str] | None = process.COMMAND,
    disks: tuple[Path, Path] | None = None,
) -> Iterator[Pair]:
    """Yield two devices. Their data is on ``disks``, or else in ``folder`` too."""
    first, second = disks or (folder / "n1", folder / "n2")
    (first / VOLUME).mkdir(parents=True, exist_ok=True)
    with (
        closing(Engine(first / jobs.STORE_FOLDER, folder / "run-n1", command)) as sender,
        closing(Engine(second / jobs.STORE_FOLDER, folder / "run-n2", command)) as receiver,
    ):
        yield Pair(first / VOLUME, sender, receiver)


def tree(root: Path) -> dict[str, tuple[object, ...]]:
    """Return everything that a copy must preserve, by path. It shares no code with the engine."""
    entries, pending = {}, [root]
    while pending:
        path = pending.pop()
        status, content = path.lstat(), None
        if stat.S_ISDIR(status.st_mode):
            pending += path.iterdir()
        elif stat.S_ISLNK(status.st_mode):
            content = os.readlink(path)  # noqa: PTH115 - a `Path` would normalise it
        elif stat.S_ISREG(status.st_mode):
            with path.open("rb") as file:
                content = (status.st_size, hashlib.file_digest(file, "sha256").hexdigest())
        owner = (status.st_uid, status.st_gid)
        name = str(path.relative_to(root))
        entries[name] = (stat.filemode(status.st_mode), owner, status.st_mtime_ns, content)
    return entries


def change_times(root: Path) -> dict[Path, tuple[int, int]]:
    """Return values that differ after any write below a folder."""
    return {e: (e.lstat().st_ino, e.lstat().st_ctime_ns) for e in (root, *root.rglob("*"))}
