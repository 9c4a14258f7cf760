"""The daemon's end of the replication process (`node.replication.engine.main`)."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.util import workers
from edge.util.workers import SocketWorker
from node.replication.engine import jobs
from node.replication.engine.jobs import JobRequest, JobResult, PauseNotice, ProgressNotice

UNIT_SOCKET = "/run/tutti-replication.sock"
"""The socket of `edge-replication.socket`."""
COMMAND = workers.python_command("node.replication.engine.main")
_REPLY_DECODER = msgspec.msgpack.Decoder(PauseNotice | ProgressNotice | JobResult)


class ReplicationProcess:
    """Starts the process when it is needed, and runs jobs in it."""

    def __init__(self, notes: Path, *, is_unit: bool) -> None:
        """Create the daemon's client for the replication process, without starting that process.

        The process records the containers that it has paused in the folder ``notes``. With
        ``is_unit``, systemd starts it; otherwise the daemon does.
        """
        self._is_unit = is_unit
        self._worker = SocketWorker((*COMMAND, str(notes)), UNIT_SOCKET if is_unit else "")
        self._jobs = 0
        self._watched: socket.socket | None = None
        self.failure = ""
        """Why the process did not answer the last job, or "" if it did."""

    async def run(
        self,
        request: JobRequest,
        connection: socket.socket | None = None,
        on_pause: Callable[[bool], None] = lambda _: None,
        on_start: Callable[[socket.socket], None] = lambda _: None,
        on_progress: Callable[[], None] = lambda: None,
    ) -> JobResult:
        """Run a job in the replication process, and return its result.

        ``connection`` is the socket to the other end of a sync, if the job needs one. ``on_pause``
        is called when the job pauses or resumes containers, and ``on_progress`` while it reads or
        writes files. ``on_start`` is called with the job's control socket. To cancel the job, shut
        that socket down for writing.
        """
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)  # noqa: FBT003 - the socket API
        self._jobs += 1
        self._unwatch()
        try:
            with ours:
                with theirs:
                    sockets = [theirs, connection] if connection else [theirs]
                    descriptors = [each.fileno() for each in sockets]
                    self._worker.send(msgspec.msgpack.encode(request), descriptors)
                on_start(ours)
                result = await self._read_replies(ours, on_pause, on_progress)
                self.failure = ""
                return result
        except OSError as error:
            self._restart()  # a new process resumes what the old one had paused
            name = "edge-replication.service" if self._is_unit else "the replication process"
            self.failure = f"{name} failed: {error.strerror or error}"
            return JobResult(problem=self.failure)
        finally:
            self._jobs -= 1
            if self._is_unit and not (self._jobs or self.failure):
                self._watch()

    def stop_if_idle(self) -> None:
        """Let the process exit unless it has a job. It then forgets what the copies contain."""
        if not self._jobs:
            self._unwatch()
            self._worker.disconnect()

    def _watch(self) -> None:
        """Watch the idle replication process, and restart it at once if it dies.

        Waiting for the next job could be too late. That job may hand data over during a shutdown,
        when systemd refuses to start any service.
        """
        with suppress(OSError):
            self._watched = self._worker.connect()
            asyncio.get_running_loop().add_reader(self._watched, self._restart)

    def _unwatch(self) -> None:
        if self._watched is not None:
            asyncio.get_running_loop().remove_reader(self._watched)
            self._watched = None

    def _restart(self) -> None:
        self._unwatch()
        self._worker.disconnect()
        with suppress(OSError):
            self._worker.connect()

    @staticmethod
    async def _read_replies(
        replies: socket.socket, on_pause: Callable[[bool], None], on_progress: Callable[[], None]
    ) -> JobResult:
        loop = asyncio.get_running_loop()
        while message := await loop.sock_recv(replies, jobs.MESSAGE_MAX_BYTES):
            reply = _REPLY_DECODER.decode(message)
            if isinstance(reply, JobResult):
                return reply
            if isinstance(reply, ProgressNotice):
                on_progress()
            else:
                on_pause(reply.is_paused)
        on_pause(False)  # noqa: FBT003 - the callback's only argument
        raise ConnectionError("it ended unexpectedly")
