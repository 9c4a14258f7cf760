"""Reads one log stream from a device, and resumes after a lost connection."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from msgspec import Struct, structs

from edge.errors import EdgeError, RequestError, TrustError
from edge.remote.bodies import DeviceLogsRequest
from edge.tools.ctl.logs.lines import LineAssembler, LogLine, LogTarget
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from node.logs.messages import LogChunk, LogMessage, LogStreamDecoder

RETRY_DELAYS = (0.2, 1.0, 2.0, 5.0)
"""Seconds between attempts to reconnect to an unreachable device."""
STALE_LOGIN_REASONS = frozenset({"expired", "no-session"})
"""A hub that restarts during a login refuses it for these reasons, and accepts the next one."""


class LogStream(Protocol):
    """The byte stream in which a device sends one log."""

    def take(self) -> bytes | None:
        """Return the next bytes, or None at a clean end; raise on an error."""

    def close(self) -> None:
        """Ask the device to stop sending."""


class LogUpdate(Struct, frozen=True, kw_only=True):
    """An update from a log reader: lines, a notice, or the end of the stream."""

    target: LogTarget
    lines: tuple[LogLine, ...] = ()
    clock: float | None = None
    """The device's current time, which it sends once all past log lines have been sent."""
    notice: str = ""
    """A notice to print for the user."""
    end: EdgeError | None = None
    """The error that ended the stream."""
    is_over: bool = False


class LogReader:
    """Reads one log stream; call `run` in a thread of its own."""

    def __init__(
        self,
        target: LogTarget,
        request: DeviceLogsRequest,
        call: Callable[[LogTarget, DeviceLogsRequest], LogStream],
        on_update: Callable[[LogUpdate], None],
    ) -> None:
        """Store the log's source and request without connecting yet."""
        self._target = target
        self._request = request
        self._call = call
        self._on_update = on_update
        self._lines = LineAssembler(target.node)
        self._stream: LogStream | None = None
        self._tries = 0
        self._is_closed = False

    def run(self) -> None:
        """Read the log until it ends. With ``follow``, reconnect after a temporary error."""
        while not self._is_closed:
            try:
                self._read()
            except EdgeError as error:
                if not self._request.follow or _is_final(error):
                    self._emit(end=error, is_over=True)
                    return
                if not self._tries:
                    self._emit(notice=f"{error}; retrying")
            else:
                self._emit(lines=tuple(self._lines.flush()), is_over=True)
                return
            time.sleep(RETRY_DELAYS[min(self._tries, len(RETRY_DELAYS) - 1)])
            self._tries += 1

    def close(self) -> None:
        """Ask the device to stop sending, and do not reconnect."""
        self._is_closed = True
        self._close_stream()

    def _close_stream(self) -> None:
        if self._stream is not None:
            with suppress(EdgeError):
                self._stream.close()

    def _read(self) -> None:
        request = structs.replace(self._request, after=dict(self._lines.marks))
        self._stream = self._call(self._target, request)
        decoder = LogStreamDecoder()
        try:
            while not self._is_closed and (content := self._stream.take()) is not None:
                for message in decoder.feed(content):
                    self._tries = 0
                    self._handle_message(message)
        finally:
            self._close_stream()

    def _handle_message(self, message: LogMessage) -> None:
        if not isinstance(message, LogChunk):
            self._emit(clock=message.now)
            return
        if lines := self._lines.add(message):
            self._emit(lines=tuple(lines))

    def _emit(self, **fields: object) -> None:
        self._on_update(LogUpdate(target=self._target, **fields))  # type: ignore[arg-type]


def _is_final(error: EdgeError) -> bool:
    """Return whether an error is permanent, so that reconnecting would not help."""
    if isinstance(error, CommandExit):
        return error.code in {ExitCode.NOT_ALLOWED, ExitCode.NOT_FOUND, ExitCode.USAGE}
    if isinstance(error, RequestError) and error.reason not in STALE_LOGIN_REASONS:
        return exit_code_for(error) == ExitCode.NOT_ALLOWED
    return isinstance(error, TrustError)
