"""Unix sockets on which workloads publish custom metrics, one per workload.

The mount controls access: the operator signs ``telemetry = true``, and only that
workload's containers see the socket. Requests are served one at a time with a pause
after each, so a workload that floods its socket does not affect others.
"""

import asyncio
import os
import shutil
import socket
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from msgspec import Struct, field

from edge.telemetry import aggregation
from edge.telemetry.aggregation import SeriesSummary
from node.telemetry import custom_metrics
from node.telemetry.custom_metrics import MAX_CUSTOM_METRICS, ErrorResponse

SOCKETS_FOLDER = "published"
SOCKET_NAME = "telemetry.sock"
REQUEST_TIMEOUT = 5.0
"""Seconds for a workload to send its whole request; a slow board's daemon may stall meanwhile."""
MIN_REQUEST_INTERVAL = 0.05
"""Minimum seconds between a workload's metrics requests, which allows 20 per second."""
LISTEN_BACKLOG = 16  # connections the kernel queues; more are refused
UCRED_BYTES = 12
FOLDER_MODE, SOCKET_MODE = 0o755, 0o666
"""Open permissions, as a container may run as any user. Only its workload mounts the folder."""


class PostRecorder(Protocol):
    """Records a workload's posts as time series; see `node.readings.service`."""

    def record_array(self, workload: str, body: bytes, sender: int) -> ErrorResponse | None: ...
    def encode_alerts(self, workload: str) -> bytes: ...
    def record_flat(self, workload: str, metrics: Mapping[str, float], sender: int) -> None: ...


class CustomMetricsServer(Struct):
    """Serves the Unix sockets on which workloads post their custom metrics."""

    folder: Path
    load_recorder: Callable[[], PostRecorder] | None = None
    _listeners: dict[str, socket.socket] = field(default_factory=dict)
    _new: asyncio.Queue[str] = field(default_factory=asyncio.Queue)
    _published: dict[str, dict[str, SeriesSummary]] = field(default_factory=dict)

    def open_workload_sockets(self) -> None:
        """Open a metrics socket in each workload's folder; call before starting containers."""
        for name, folder in self._folders():
            if name not in self._listeners:
                with suppress(OSError):  # a full disk: the workload sees no socket
                    self._listeners[name] = listen(folder, SOCKET_NAME)
                    self._new.put_nowait(name)

    def take(self) -> Mapping[str, Mapping[str, SeriesSummary]]:
        """Return and clear the published metrics, by ``deployment/workload``."""
        published = self._published
        self._published = {}
        return published

    def remove_unused_socket_folders(self, deployments: Collection[str]) -> None:
        """Remove the metrics socket folders of deployments that are no longer on this device."""
        for name, folder in tuple(self._folders()):
            if folder.parent.name not in deployments and name not in self._listeners:
                shutil.rmtree(folder.parent, ignore_errors=True)

    async def run(self) -> None:
        """Accept custom metrics on every workload's socket until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    name = await self._new.get()
                    group.create_task(self._serve(name, self._listeners[name]))
        finally:
            self.close()

    def close(self) -> None:
        """Stop listening; the kernel then refuses connections."""
        for listener in self._listeners.values():
            listener.close()
        self._listeners.clear()

    def _folders(self) -> Iterator[tuple[str, Path]]:
        for folder in self.folder.glob("*/*"):
            yield f"{folder.parent.name}/{folder.name}", folder

    async def _serve(self, name: str, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            connection, _ = await loop.sock_accept(listener)
            with connection, suppress(OSError, TimeoutError):
                async with asyncio.timeout(REQUEST_TIMEOUT):
                    answer = await self._answer(name, connection)
                    await loop.sock_sendall(connection, answer)
            await asyncio.sleep(MIN_REQUEST_INTERVAL)

    async def _answer(self, name: str, connection: socket.socket) -> bytes:
        loop = asyncio.get_running_loop()
        data = b""
        while (body := custom_metrics.parse_body(data)) is None:
            more = await loop.sock_recv(connection, custom_metrics.REQUEST_MAX_BYTES)
            if not more:
                return b""
            data += more
        if self.load_recorder and data.startswith(b"GET /alerts "):
            return custom_metrics.json_response(self.load_recorder().encode_alerts(name))
        if isinstance(body, ErrorResponse):
            return body.to_http_bytes
        if self.load_recorder and body.lstrip().startswith(b"["):
            error = self.load_recorder().record_array(name, body, _peer_pid(connection))
            return error.to_http_bytes if error else custom_metrics.OK_RESPONSE
        metrics = custom_metrics.parse_metrics(body)
        if isinstance(metrics, ErrorResponse):
            return metrics.to_http_bytes
        return self._record(name, metrics, _peer_pid(connection))

    def _record(self, name: str, metrics: Mapping[str, float], sender: int) -> bytes:
        before = self._published.get(name, {})
        if len(before.keys() | metrics.keys()) > MAX_CUSTOM_METRICS:
            problem = f"too many metric names: a workload may use at most {MAX_CUSTOM_METRICS}"
            return ErrorResponse(problem).to_http_bytes
        self._published[name] = aggregation.add_metrics_sample(before, metrics)
        if self.load_recorder:
            self.load_recorder().record_flat(name, metrics, sender)
        return custom_metrics.OK_RESPONSE


def _peer_pid(connection: socket.socket) -> int:
    """Return the PID of the process that has connected: the first field of ``struct ucred``."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED_BYTES)
    return int.from_bytes(credentials[: UCRED_BYTES // 3], sys.byteorder)


def listen(folder: Path, name: str) -> socket.socket:
    """Create a listening Unix socket in a folder, even if its path is too long for ``bind``."""
    descriptor = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        (folder / name).unlink(missing_ok=True)
        listener.bind(f"/proc/self/fd/{descriptor}/{name}")
        folder.chmod(FOLDER_MODE)
        (folder / name).chmod(SOCKET_MODE)
        listener.listen(LISTEN_BACKLOG)
        listener.settimeout(0.0)
    except BaseException:
        listener.close()
        raise
    finally:
        os.close(descriptor)
    return listener
