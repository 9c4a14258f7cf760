"""Runs one restic command in a helper container, and collects its output."""

import asyncio
import os
import signal
from collections.abc import AsyncGenerator, Collection
from contextlib import closing, suppress
from pathlib import Path
from threading import Lock

from msgspec import Struct, field

from edge.errors import EdgeError
from node.backup import helper_spec, output
from node.backup.failures import BackupError
from node.backup.helper_spec import HelperSettings, ResticCommand
from node.backup.output import ResticOutput
from node.backup.restic import RetryCallback
from node.containers import processes
from node.containers.container_spec import HostSettings
from node.containers.podman_api import PodmanApi, PodmanRequest, run_in_thread
from node.containers.podman_runtime import PodmanRuntime
lazy from node.containers import podman_stream

FIRST_POLL_INTERVAL = 0.1
POLL_INTERVAL_MAX = 2.0
POLL_GROWTH = 1.2
STDERR_BYTES_MAX = 16_384
LOG_FIELDS = 4
"""Time, stream, F for the end of a line or P for a part, and text."""


class ResticContainer(Struct, kw_only=True):
    """A container that runs one restic command. It is removed when `run` ends or is cancelled."""

    api: PodmanApi
    runtime: PodmanRuntime
    host: HostSettings
    settings: HelperSettings
    secret_values: Collection[bytes]
    """They are removed from errors, which the hub gets."""
    on_retry: RetryCallback
    _id: str = ""
    _pid: int = 0
    _is_removed: bool = False
    _lock: Lock = field(default_factory=Lock)
    """Cancelling does not stop the thread that starts the container, so the removal waits."""

    async def run(self, command: ResticCommand) -> ResticOutput:
        try:
            await run_in_thread(self._create, command)
            await run_in_thread(self._start)
            exit_code = None
            with suppress(TimeoutError):
                async with asyncio.timeout(command.within):
                    await self._wait_for_exit()
                exit_code = await self._exit_code()
            return self._read_output(exit_code)
        except (EdgeError, OSError) as error:
            raise BackupError("local", f"cannot run restic: {error}") from error
        finally:
            await self._remove_despite_cancellation()

    async def stream(self, command: ResticCommand) -> AsyncGenerator[bytes]:
        """Yield restic's standard output, which is not logged. restic waits for a slow reader.

        An operator is waiting, so this fails instead of retrying for many minutes.
        """
        attach = podman_stream.StreamingRequest(
            verb="POST",
            path=f"/containers/{self.settings.name}/attach",
            query={"stream": "true", "stdout": "true", "stderr": "true"},
            headers=podman_stream.UPGRADE_HEADERS,
        )
        stderr = b""
        try:
            await run_in_thread(self._create, command, is_logged=False)
            with closing(await podman_stream.send_request(self.api.url, attach)) as attached:
                await attached.read_status("read restic's output")
                await run_in_thread(self._start)
                async for is_stderr, content in podman_stream.read_frames(attached.reader):
                    if not is_stderr:
                        yield content
                        continue
                    stderr = (stderr + content)[-STDERR_BYTES_MAX:]
                    if error := output.find_retried_error(self._redact(stderr)):
                        raise error
            if exit_code := await self._exit_code():
                result = ResticOutput(exit_code=exit_code, stderr=self._redact(stderr))
                raise output.describe_failure(result)
        finally:
            await self._remove_despite_cancellation()

    async def _exit_code(self) -> int:
        request = PodmanRequest("POST", f"/containers/{self._id}/wait")
        return int((await run_in_thread(self.api.send_request, request)).json())

    def _redact(self, stderr: bytes) -> str:
        return output.redact(stderr, self.secret_values)

    def _create(self, command: ResticCommand, *, is_logged: bool = True) -> None:
        name = self.settings.name
        with self._lock:
            if self._is_removed:
                return
            remove_container(self.api, name)  # an earlier removal may have failed
            Path(self.settings.log_file).unlink(missing_ok=True)
            spec = helper_spec.build_spec(self.settings, command, self.host)
            if not is_logged:
                spec["log_configuration"] = {"driver": "none"}
            self.runtime.create_helper(spec, helper_spec.command_replica(self.settings, command))

    def _start(self) -> None:
        name = self.settings.name
        with self._lock:
            if self._is_removed:
                return
            start = PodmanRequest("POST", f"/containers/{name}/start", is_idempotent=False)
            self.api.send_request(start)
            details = self.api.get(f"/containers/{name}/json")
            self._id = details["Id"]
            self._pid = details["State"].get("Pid", 0)

    async def _wait_for_exit(self) -> None:
        """Wait until restic exits, and report the errors that it retries meanwhile.

        This polls, because a waiting request would keep Podman's service in memory for hours.
        """
        interval = FIRST_POLL_INTERVAL
        retried = None
        try:
            while processes.is_alive(self._pid, self._id):
                await asyncio.sleep(interval)
                interval = min(interval * POLL_GROWTH, POLL_INTERVAL_MAX)
                stderr = self._read_output(None, last_bytes=STDERR_BYTES_MAX).stderr
                error = output.find_retried_error(stderr)
                if bool(error) != bool(retried):
                    retried = error
                    self.on_retry(error)
        finally:
            if retried:
                self.on_retry(None)

    def _read_output(self, exit_code: int | None, last_bytes: int = 0) -> ResticOutput:
        streams = {b"stdout": bytearray(), b"stderr": bytearray()}
        with suppress(FileNotFoundError), Path(self.settings.log_file).open("rb") as log:
            if last_bytes:
                log.seek(max(0, log.seek(0, os.SEEK_END) - last_bytes))
            for line in log:
                fields = line.split(b" ", LOG_FIELDS - 1)
                if len(fields) == LOG_FIELDS and fields[1] in streams:
                    _, stream, tag, text = fields
                    streams[stream] += text if tag == b"F" else text.removesuffix(b"\n")
        return ResticOutput(
            exit_code=exit_code,
            stdout=streams[b"stdout"].decode(errors="replace"),
            stderr=self._redact(bytes(streams[b"stderr"]))[-STDERR_BYTES_MAX:],
        )

    async def _remove_despite_cancellation(self) -> None:
        """Remove the container, and wait for that even if the task is cancelled again.

        The caller changes the container's folder next.
        """
        try:
            await run_in_thread(self._remove)
        except asyncio.CancelledError:
            while not self._is_removed:
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(FIRST_POLL_INTERVAL)
            raise

    def _remove(self) -> None:
        with self._lock:
            try:
                with suppress(EdgeError):  # the next command tries again
                    remove_container(self.api, self.settings.name)
                with suppress(OSError):
                    if processes.is_alive(self._pid, self._id):
                        os.kill(self._pid, signal.SIGKILL)
                    Path(self.settings.log_file).unlink()
            finally:
                self._is_removed = True


def remove_container(api: PodmanApi, name: str) -> None:
    """Stop and remove a helper if it exists. After conmon has died, Podman 4.3 needs two tries."""
    try:
        api.delete(f"/containers/{name}", force="true")
    except EdgeError:
        api.delete(f"/containers/{name}", force="true", timeout="0")
