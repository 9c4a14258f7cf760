"""Starts the registry proxy for the first pull, and stops it after the last."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress

from edge.util import workers
from edge.util.workers import Worker
from node.images.registry_proxy import messages
from node.images.registry_proxy.messages import (
    ProxyReply,
    ProxyRequest,
    PullError,
    PullProgress,
    PullWarning,
    ServeImageRequest,
    ServeLayerRequest,
    StopServingRequest,
)

PROXY_COMMAND = workers.python_command("node.images.registry_proxy.server")
MESSAGE_MAX_BYTES = 16 * 1024 * 1024  # far more than the layer list of the largest manifest
LINGER = 60.0
"""Seconds that the proxy stays after a pull for `edgectl deploy --watch`."""


class RegistryProxyProcess:
    """The registry proxy subprocess, shared by all image pulls and stopped when idle."""

    def __init__(self, command: Sequence[str] = PROXY_COMMAND, linger: float = 0.0) -> None:
        self.on_warning: Callable[[PullWarning], None] = lambda _: None
        self._command = command
        self._linger = linger
        self._idle_timer: asyncio.TimerHandle | None = None
        self._starting = asyncio.Lock()
        self._process: _Subprocess | None = None
        self._open: set[str] = set()

    async def serve(self, request: ServeImageRequest) -> ProxyReply:
        """Ask the proxy to serve an image until `close`, and return its reply."""
        await self.start(request.id)
        assert self._process is not None  # noqa: S101 - an open request keeps it
        return await self._process.ask(request)

    async def start(self, request_id: str) -> None:
        """Start the proxy unless it is running, and keep it until `close`."""
        self._open.add(request_id)
        async with self._starting:
            if self._process is None or self._process.exited.is_set():
                worker = await Worker.start(
                    self._command, environment=workers.SINGLE_HEAP, line_max_bytes=MESSAGE_MAX_BYTES
                )
                self._process = _Subprocess(worker, self.on_warning)

    async def serve_layer(self, request: ServeLayerRequest) -> ProxyReply:
        """Ask for the manifest that adds one layer of an image that is being served."""
        if self._process is None or self._process.exited.is_set():
            return PullError(id=request.id, problem="the local registry proxy exited")
        self._process.errors.pop(request.id, None)
        return await self._process.ask(request)

    def activity(self, request_id: str) -> int:
        """Return a count that grows every few seconds while a pull receives data."""
        return self._process.activity[request_id] if self._process else 0

    def pull_error(self, request_id: str) -> PullError | None:
        """Return the first error that the proxy reported for a request, if any."""
        return self._process.errors.get(request_id) if self._process else None

    def progress(self, request_id: str) -> str:
        """Return a slow pull's progress message, or ""."""
        return self._process.progress.get(request_id, "") if self._process else ""

    async def close(self, request_id: str, *, expects_more: bool = False) -> None:
        """Stop serving an image; the process exits after the last one.

        With ``expects_more`` it first waits ``linger`` seconds for another pull.
        """
        if request_id not in self._open:
            return
        self._open.discard(request_id)
        run = self._process
        if run is None or run.exited.is_set():
            return
        run.forget(request_id)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if expects_more and self._linger:
            self._idle_timer = asyncio.get_running_loop().call_later(self._linger, self._end_idle)
        elif not self._open:
            self._end_idle()
            await run.exited.wait()

    def _end_idle(self) -> None:
        if self._process is not None and not self._open:
            self._process.end()
            self._process = None


class _Subprocess:
    """The requests and replies of one proxy process."""

    def __init__(self, worker: Worker, on_warning: Callable[[PullWarning], None]) -> None:
        self._worker = worker
        self._on_warning = on_warning
        self.activity: Counter[str] = Counter()
        self.progress: dict[str, str] = {}
        self.exited = asyncio.Event()
        self.errors: dict[str, PullError] = {}
        self._open: set[str] = set()
        self._waiting: dict[str, asyncio.Future[ProxyReply]] = {}
        self._reader = asyncio.create_task(self._read())  # noqa: TID251 - its end fails the requests

    async def _read(self) -> None:
        try:
            async with self._worker as worker:
                with suppress(asyncio.IncompleteReadError):
                    while True:
                        self._handle_line(await worker.stdout.readuntil())
                await worker.process.wait()
        finally:
            self.exited.set()
            code = self._worker.process.returncode
            problem = f"cannot pull images: the local registry proxy exited ({code})"
            for request_id in self._open:
                self._on_reply(PullError(id=request_id, problem=problem))

    def _handle_line(self, line: bytes) -> None:
        message = messages.decode_message(line)
        if isinstance(message, PullProgress):
            self.activity[message.id] += message.has_new_data
            if message.words:
                self.progress[message.id] = message.words
        elif isinstance(message, PullWarning):
            self._on_warning(message)
        else:
            self._on_reply(message)

    async def ask(self, request: ServeImageRequest | ServeLayerRequest) -> ProxyReply:
        """Send a request and return the proxy's reply."""
        answer: asyncio.Future[ProxyReply] = asyncio.get_running_loop().create_future()
        self._waiting[request.id] = answer
        self._open.add(request.id)
        self._send(request)
        try:
            return await answer
        finally:
            self._waiting.pop(request.id, None)

    def forget(self, request_id: str) -> None:
        """Tell the registry proxy to stop serving the image of a request."""
        self._open.discard(request_id)
        self.errors.pop(request_id, None)
        self.progress.pop(request_id, None)
        self.activity.pop(request_id, None)
        self._send(StopServingRequest(id=request_id))

    def _send(self, message: ProxyRequest) -> None:
        self._worker.stdin.write(messages.encode_message(message))

    def end(self) -> None:
        """Close the process's input, which makes it exit."""
        self._worker.stdin.close()

    def _on_reply(self, message: ProxyReply) -> None:
        if isinstance(message, PullError):
            self.errors.setdefault(message.id, message)
        waiting = self._waiting.get(message.id)
        if waiting is not None and not waiting.done():
            waiting.set_result(message)
