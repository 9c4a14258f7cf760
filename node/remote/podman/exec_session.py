"""A Podman exec session: starts a command, writes its input, resizes and ends it.

Podman upgrades the ``start`` connection to the program's streams. Without a terminal,
each chunk of output has an eight-byte header with the stream and the length.
"""

import asyncio
import re
import signal
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from pathlib import Path

from edge.errors import RuntimeFailure, Unreachable
from edge.remote import exec_stream
from edge.remote.bodies import ExecRequest, TerminalSize
from node.containers import exec_signals, podman_api, podman_stream, processes
from node.containers.podman_api import PodmanApi, PodmanRequest
from node.containers.podman_stream import UPGRADE_HEADERS, PodmanStream, StreamingRequest
from node.remote.podman import pause_lock

DETACH_KEYS = ",".join(["ctrl-_"] * 16)
"""Detach keys that nobody types. Podman's default, Ctrl-P Ctrl-Q, clashes with shell keys."""
POLL_INTERVAL = 0.02
EXIT_CODE_TIMEOUT = 30.0
"""Seconds that a busy Podman may take to record a command's exit code."""
START_TIMEOUT = 5.0
"""Seconds for which a command that is starting delays snapshots."""
HANGUP_TIMEOUT = 30.0
"""Seconds that a busy Podman may take to name the process of a command that must end."""
KILL_DELAY = 1.0
"""Seconds between SIGHUP and SIGKILL, in which a shell passes SIGHUP on to its jobs."""
RESIZE_ATTEMPTS = 1000
"""How often to retry a terminal resize, which Podman rejects until the command has started."""
UNKNOWN_RESULT = "the command may have succeeded, so check its effect before you repeat it"
ATTACH_ERROR = re.compile(rb"Error: .*unixpacket .*/attach: .*\n\Z")
"""What Podman appends to the output if its connection to conmon breaks. It gives no other sign."""
OUTPUT_TAIL_BYTES = 512


class IncompleteOutputError(RuntimeFailure):
    """A command succeeded, but Podman may have dropped the end of its output."""


class ExecSession:
    """A command that has been created in a container and can be started."""

    def __init__(self, podman: str, name: str, request: ExecRequest) -> None:
        """``name`` is the ID of the exec session in Podman."""
        self._api = PodmanApi(podman)
        self._name = name
        self._terminal = request.terminal
        self._stream: PodmanStream | None = None
        self._output_tail = b""
        self._pid: int | None = None

    async def start(self, pause_folder: Path | None = None) -> asyncio.StreamReader:
        """Start the command between two snapshots, and return the reader for its output."""
        body = {"Detach": False, "Tty": self._terminal is not None}
        path = f"/exec/{self._name}/start"
        request = StreamingRequest(verb="POST", path=path, headers=UPGRADE_HEADERS, body=body)
        async with pause_lock.prevent_pauses(pause_folder) as is_held:
            self._stream = await podman_stream.send_request(self._api.url, request)
            await self._stream.read_status("start a command")
            if is_held:  # Podman answers before it calls the runtime
                with suppress(TimeoutError):
                    async with asyncio.timeout(START_TIMEOUT):
                        await self._wait_until_started()
        return self._stream.reader

    async def _wait_until_started(self) -> int:
        """Return the command's PID, or 0 if it has already ended."""
        with suppress(RuntimeFailure):  # Podman drops a session that has ended
            while not (state := await self._inspect()).get("CanRemove"):
                if state["Running"]:
                    return state.get("Pid", 0)
                await asyncio.sleep(POLL_INTERVAL)
        return 0

    async def wait_until_exited(self) -> None:
        """Wait until the command's process has exited, even if its output is unread."""
        with suppress(Unreachable, OSError):
            await processes.wait_for_exit(await self._wait_until_started())

    async def output(self, reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        """Yield chunks of output, each prefixed with the byte that names its stream."""
        async for chunk in self._read_chunks(reader):
            self._output_tail = (self._output_tail + chunk[1:])[-OUTPUT_TAIL_BYTES:]
            yield chunk

    def require_complete_output(self) -> None:
        """Raise if Podman may have dropped output, as when a command leaves input unread."""
        if ATTACH_ERROR.search(self._output_tail):
            problem = "the command succeeded, but the end of its output may be missing"
            raise IncompleteOutputError(f"{problem}; make it read all its input, or omit -i and -t")

    async def _read_chunks(self, reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        if self._terminal is not None:
            while content := await reader.read(exec_stream.CHUNK_CONTENT_MAX):
                yield exec_stream.STDOUT + content
            return
        frames = podman_stream.read_frames(reader, exec_stream.CHUNK_CONTENT_MAX)
        async for is_stderr, content in frames:
            yield (exec_stream.STDERR if is_stderr else exec_stream.STDOUT) + content

    async def write(self, content: bytes) -> None:
        """Write to the command's stdin, if it is running.

        Input that conmon has not read when the command exits makes Podman drop the output.
        """
        assert self._stream is not None  # noqa: S101 - it was started
        if self._pid is None:
            self._pid = await self._wait_until_started()
        if self._pid and processes.has_exited(self._pid):
            return
        with suppress(ConnectionError):  # it may end without having read all
            await self._stream.write_input(content)

    def close_stdin(self) -> None:
        assert self._stream is not None  # noqa: S101 - it was started
        with suppress(OSError):
            self._stream.writer.write_eof()

    async def resize(self, size: TerminalSize) -> None:
        """Set the size of the command's terminal.

        Podman rejects this until it has recorded that the command is running. Each
        request is awaited, because an abandoned one could still be applied after a
        newer one.
        """
        query = {"h": str(size.rows), "w": str(size.columns)}
        for _ in range(RESIZE_ATTEMPTS):
            with suppress(RuntimeFailure):
                await self._call("POST", "resize", **query)
                return
            await asyncio.sleep(POLL_INTERVAL)

    async def exit_code(self) -> int:
        """Return the command's exit code. Call it right after `output`: Podman soon drops it."""
        try:
            async with asyncio.timeout(EXIT_CODE_TIMEOUT):
                while True:
                    state = await self._inspect()
                    if state["CanRemove"]:  # "Running" is also false before the start
                        return int(state["ExitCode"])
                    await asyncio.sleep(POLL_INTERVAL)
        except TimeoutError as error:
            raise Unreachable(f"Podman reported no exit code; {UNKNOWN_RESULT}") from error
        except RuntimeFailure as error:
            raise RuntimeFailure(f"Podman lost the exit code; {UNKNOWN_RESULT}") from error

    async def aclose(self, *, kill: bool = False) -> str:
        """End the command if it is still running; return why that failed, or "".

        Its process group gets SIGHUP, as from a closed terminal. With ``kill``, SIGKILL follows.
        """
        if self._stream is not None:
            self._stream.close()
        try:
            async with asyncio.timeout(HANGUP_TIMEOUT):
                state = await self._inspect()
            if state["Running"] and state.get("Pid"):
                await _hang_up(int(state["Pid"]), kill=kill)
        except RuntimeFailure:  # Podman has dropped the session, so the command has ended
            return ""
        except (Unreachable, OSError) as error:
            return f"cannot end the command of a closed exec: {str(error) or 'Podman timed out'}"
        return ""

    async def _inspect(self) -> Mapping[str, int]:
        answer = await self._call("GET", "json")
        state: Mapping[str, int] = answer.json()
        return state

    async def _call(self, verb: str, action: str, **query: str) -> podman_api.PodmanReply:
        request = PodmanRequest(verb, f"/exec/{self._name}/{action}", query)
        return await podman_api.run_in_thread(self._api.send_request, request)


async def _hang_up(pid: int, *, kill: bool) -> None:
    group = exec_signals.find_group(pid)
    exec_signals.signal_group(group, signal.SIGHUP)
    if kill:
        try:
            await asyncio.sleep(KILL_DELAY)
        finally:
            exec_signals.signal_group(group, signal.SIGKILL)


async def create_session(podman: str, container: str, execute: ExecRequest) -> ExecSession:
    """Return a session for a command in a running container."""
    body = {
        "Cmd": list(execute.command),
        "AttachStdin": execute.has_input,
        "AttachStdout": True,
        "AttachStderr": True,
        "Tty": execute.terminal is not None,
        "DetachKeys": DETACH_KEYS,
        "Env": [f"TERM={execute.kind}"] if execute.kind else [],
    }
    request = PodmanRequest("POST", f"/containers/{container}/exec", body=body)
    response = await podman_api.run_in_thread(PodmanApi(podman).send_request, request)
    return ExecSession(podman, str(response.json()["Id"]), execute)
