"""The daemon's end of the replication process (`node.replication.engine.main`)."""

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from node.replication.engine import jobs
from node.replication.engine.jobs import JobRequest, JobResult, PauseNotice

UNIT_SOCKET = "/run/tutti-replication.sock"
"""The socket of `edge-replication.socket`."""
COMMAND = (sys.executable, "-Pm", "node.replication.engine.main")
_REPLY_DECODER = msgspec.msgpack.Decoder(PauseNotice | JobResult)


class ReplicationProcess:
    """Starts the process when it is needed, and runs jobs in it."""

    def __init__(self, notes: Path, *, is_unit: bool) -> None:
        """``notes`` lists paused containers. With ``is_unit``, systemd starts the process."""
        self._notes = notes
        self._is_unit = is_unit
        self._socket: socket.socket | None = None
        self._children: list[subprocess.Popen[bytes]] = []
        self._jobs = 0
        self.failure = ""
        """Why the process did not answer the last job, or "" if it did."""

    async def run(
        self,
        request: JobRequest,
        connection: socket.socket | None = None,
        on_pause: Callable[[bool], None] = lambda _: None,
        on_start: Callable[[socket.socket], None] = lambda _: None,
    ) -> JobResult:
        """Run a job. ``on_start`` gets a socket, whose shutdown for writing cancels the job."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)  # noqa: FBT003 - the socket API
        self._jobs += 1
        try:
            with ours:
                with theirs:
                    self._submit(request, [theirs, connection] if connection else [theirs])
                on_start(ours)
                result = await self._read_replies(ours, on_pause)
                self.failure = ""
                return result
        except OSError as error:
            self._disconnect()
            with suppress(OSError):
                self._connect()  # a new process resumes what the old one had paused
            name = "edge-replication.service" if self._is_unit else "the replication process"
            self.failure = f"{name} failed: {error.strerror or error}"
            return JobResult(problem=self.failure)
        finally:
            self._jobs -= 1

    def stop_if_idle(self) -> None:
        """Let the process exit unless it has a job. It then forgets what the copies contain."""
        if not self._jobs:
            self._disconnect()
        self._children = [each for each in self._children if each.poll() is None]

    @staticmethod
    async def _read_replies(replies: socket.socket, on_pause: Callable[[bool], None]) -> JobResult:
        loop = asyncio.get_running_loop()
        while message := await loop.sock_recv(replies, jobs.MESSAGE_MAX_BYTES):
            reply = _REPLY_DECODER.decode(message)
            if isinstance(reply, JobResult):
                return reply
            on_pause(reply.is_paused)
        on_pause(False)  # noqa: FBT003 - the callback's only argument
        raise ConnectionError("it ended unexpectedly")

    def _submit(self, request: JobRequest, sockets: list[socket.socket]) -> None:
        message = [msgspec.msgpack.encode(request)]
        descriptors = [e.fileno() for e in sockets]
        with suppress(ConnectionError):
            socket.send_fds(self._connect(), message, descriptors)
            return
        self._disconnect()  # it has ended since the last job
        socket.send_fds(self._connect(), message, descriptors)

    def _connect(self) -> socket.socket:
        if self._socket is not None:
            return self._socket
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            try:
                if self._is_unit:
                    ours.close()
                    ours = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                ours.setblocking(False)  # noqa: FBT003 - the socket API
                if self._is_unit:
                    ours.connect(UNIT_SOCKET)
                else:
                    self._spawn(theirs)
            except OSError:
                ours.close()
                raise
        self._socket = ours
        return ours

    def _spawn(self, stdin: socket.socket) -> None:
        environment = {**os.environ, "MALLOC_ARENA_MAX": "1"}  # not one heap for each thread
        self._children = [each for each in self._children if each.poll() is None]
        command = (*COMMAND, str(self._notes))
        self._children.append(subprocess.Popen(command, stdin=stdin.fileno(), env=environment))

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
