"""The operator's end of a remote call's encrypted byte stream.

One thread polls the hub for incoming frames while the call lasts; senders and readers
wait on it. All encryption and decryption happens on this machine.
"""

import threading
import time
from collections import deque
from contextlib import suppress
from typing import Self

from edge.ctl.hub.api import HubClient
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.errors import EdgeError, RequestError, WireError
from edge.remote import channel, frames
from edge.remote.channel import CallChannel, CallEnd, DataChunk
from edge.remote.frames import CallFrame

POLL_TIMEOUT = 20.0  # seconds of one long poll
FIRST_KEEPALIVE, KEEPALIVE_INTERVAL = 5.0, 45.0
"""Seconds between keepalives.

A device ends a call after 150 s without one, and replies to one for an unknown call.
"""
CLOSE_TIMEOUT = 2.0
"""Seconds to wait for the device to confirm that the call is closed."""
PERMISSION_REASONS = frozenset({"out-of-scope", "not-authorised", "expired-key"})


class FrameTransport:
    """Carries a call's frames through the hub, on one connection for each direction."""

    def __init__(self, node: str, call: bytes, out: HubClient, back: HubClient) -> None:
        """``call`` is the id of the call."""
        self.node = node
        self.call = call
        self._out, self._back = out, back
        self._after = 0

    def send(self, kind: int, content: bytes) -> None:
        """Send one frame."""
        frame = CallFrame(call=self.call, kind=kind, content=content)
        try:
            self._out.send_frames(self.node, [frames.encode(frame)])
        except RequestError as error:
            raise _call_error(self.node, error) from error

    def receive(self, wait: float) -> tuple[CallFrame, ...]:
        """Return the incoming frames, waiting up to ``wait`` seconds for one."""
        try:
            inbound = self._back.receive_frames(self.node, self.call, self._after, wait)
        except RequestError as error:
            raise _call_error(self.node, error) from error
        self._after = inbound.last
        return tuple(map(frames.decode, inbound.frames))


class CallStream:
    """A two-way byte stream to a device; leaving its ``with`` block closes it."""

    def __init__(self, sealed: CallChannel, wire: FrameTransport) -> None:
        """Start the receiving thread."""
        self._line = sealed
        self._wire = wire
        self._pieces: deque[bytes] = deque()
        self._end: CallEnd | None = None
        self._failure: EdgeError | None = None
        self._send_lock = threading.Lock()  # numbered frames must be sent in order
        self._changed = threading.Condition()  # acquire only after the send lock
        self._keepalive_at = time.monotonic() + FIRST_KEEPALIVE
        self._receiver = threading.Thread(target=self._receive, name="call", daemon=True)
        self._receiver.start()

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the call, unless the device already has."""
        self.close()

    @property
    def is_over(self) -> bool:
        """Return whether the call has ended."""
        return self._end is not None or self._failure is not None

    def send(self, content: bytes) -> None:
        """Send bytes once the device has room for them; raise if the call is over."""
        for piece in channel.split_chunks(content):
            while not self._try_send(piece):
                with self._changed:
                    self._changed.wait_for(
                        lambda each=piece: self.is_over or self._line.can_send(each)  # type: ignore[misc]
                    )
                if self.is_over:
                    self._raise_error()
                    return

    def take(self, within: float | None = None) -> bytes | None:
        """Return the next chunk, or None after a clean end.

        Raises the call's error, or `TimeoutError` if nothing arrives ``within``
        seconds.
        """
        with self._changed:
            is_ready = self._changed.wait_for(lambda: self._pieces or self.is_over, within)
            if not is_ready:
                raise TimeoutError
            piece = self._pieces.popleft() if self._pieces else None
        if piece is None:
            self._raise_error()
            return None
        with self._send_lock:
            with self._changed:
                credit = self._line.consume(piece)
            if credit:
                self._send_frame(credit)
        return piece

    def finish(self) -> None:
        """Signal the end of input to the device."""
        with self._send_lock:
            with self._changed:
                part = self._line.encode_end_of_stream()
            self._send_frame(part)

    def close(self) -> None:
        """End the call here and on the device."""
        if not self.is_over:
            with self._send_lock, suppress(EdgeError):  # the device times out by itself
                with self._changed:
                    part = self._line.encode_end(CallEnd())
                self._send_frame(part)
        self._receiver.join(CLOSE_TIMEOUT)

    def _try_send(self, piece: bytes) -> bool:
        with self._send_lock:
            with self._changed:
                if self.is_over or not self._line.can_send(piece):
                    return False
                part = self._line.encode_chunk(piece)
            self._send_frame(part)
            return True

    def _send_frame(self, part: bytes) -> None:
        self._wire.send(frames.SEALED, part)

    def _raise_error(self) -> None:
        """Raise the error that ended the call, if there was one."""
        if self._failure is not None:
            raise self._failure
        if self._end is not None and self._end.reason:
            is_refusal = self._end.reason in PERMISSION_REASONS
            code = ExitCode.NOT_ALLOWED if is_refusal else ExitCode.FAILURE
            raise CommandExit(code, f"{self._wire.node}: {self._end.problem}")

    def _receive(self) -> None:
        """Receive frames until the call ends."""
        try:
            while not self.is_over:
                left = self._keepalive_at - time.monotonic()
                if left <= 0:
                    self._send_keepalive()
                for frame in self._wire.receive(min(max(left, 0.0), POLL_TIMEOUT)):
                    self._handle_frame(frame)
        except EdgeError as error:
            self._failure = error
        finally:
            with self._changed:
                if not self.is_over:  # Python prints the traceback
                    self._failure = WireError("cannot continue: a bug in edgectl")
                self._changed.notify_all()

    def _send_keepalive(self) -> None:
        self._keepalive_at = time.monotonic() + KEEPALIVE_INTERVAL
        with self._send_lock:
            with self._changed:
                part = self._line.encode_credit()
            self._send_frame(part)

    def _handle_frame(self, frame: CallFrame) -> None:
        if frame.kind == frames.UNKNOWN:
            problem = f"{self._wire.node} lost the connection; try again"
            self._failure = CommandExit(ExitCode.UNREACHABLE, problem)
        if frame.kind != frames.SEALED:
            return
        with self._changed:
            message = self._line.receive(frame.content)
            if isinstance(message, DataChunk):
                self._pieces.append(message.content)
            elif isinstance(message, CallEnd):
                self._end = message
            self._changed.notify_all()


def _call_error(node: str, error: RequestError) -> EdgeError:
    """Translate the hub's rejection of a frame into the error for the call."""
    if error.reason in {"not-connected", "no-call"}:
        problem = str(error).removeprefix("cannot query the hub: ")
        return CommandExit(ExitCode.UNREACHABLE, f"cannot connect to {node}: {problem}")
    return error
