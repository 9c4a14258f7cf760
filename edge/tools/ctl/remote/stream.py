"""edgectl's end of the encrypted byte stream of a remote call (exec, logs…).

One background thread polls the hub for incoming frames, and another posts the outgoing ones in
batches. The hub only relays the frames, and cannot decrypt them.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import accumulate
from typing import Self

from edge.api.calls import FRAMES_MAX
from edge.errors import EdgeError, RequestError, WireError
from edge.remote import channel, frames
from edge.remote.channel import DataChunk, FlowCreditGranted, RemoteCallChannel, RemoteCallResult
from edge.remote.congestion import QUEUE_DELAY, CongestionWindow, SentFrame
from edge.remote.frames import RemoteCallFrame
from edge.tools.ctl.hub.api import HUB_ERROR_PREFIX, HubClient
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.util.text_utils import without_advice
from edge.util.units import MIB

POLL_TIMEOUT = 20.0  # seconds of one long poll
FIRST_KEEPALIVE_DELAY = 5.0  # seconds
KEEPALIVE_INTERVAL = 45.0
"""Seconds between the keepalives of a remote call.

A device ends a call after 150 s without a keepalive. If the device no longer knows the call, it
says so in reply to a keepalive.
"""
CLOSE_TIMEOUT = 2.0
"""Seconds to wait for the device to confirm that the call is closed."""
BATCH_BYTES_MAX = 368 * 1024
"""The most bytes of frames in one request. The hub accepts 512 KiB of base64."""
PERMISSION_DENIED_REASONS = frozenset({"out-of-scope", "not-authorised", "expired-key"})


class HubFrameTransport:
    """Carries a remote call's frames through the hub, on one connection per direction."""

    def __init__(self, node: str, call: bytes, out: HubClient, back: HubClient) -> None:
        """Store the device, the remote call's id, and a hub connection for each direction."""
        self.node = node
        self.call = call
        self._out = out
        self._back = back
        self._after = 0
        self.round_trip = 0.0
        """Seconds that the last `send` took."""
        self.device_round_trip = math.inf
        """Seconds until the device answered the handshake, after the hub had logged the call."""
        self.is_wide = False
        """Whether the hub has room for a wide window of the device's frames."""

    def send(self, kind: int, content: bytes, audit_record: bytes = b"") -> None:
        """Send one frame."""
        began_at = time.monotonic()
        self.send_batch(kind, [content], audit_record)
        self.round_trip = time.monotonic() - began_at

    def send_batch(self, kind: int, contents: Iterable[bytes], audit_record: bytes = b"") -> None:
        """Send frames in one request."""
        batch = (RemoteCallFrame(call=self.call, kind=kind, content=each) for each in contents)
        try:
            self._out.send_frames_to_device(self.node, map(frames.encode, batch), audit_record)
        except RequestError as error:
            raise _call_error(self.node, error) from error

    def receive(self, wait: float) -> tuple[RemoteCallFrame, ...]:
        """Return the incoming frames, waiting up to ``wait`` seconds for one."""
        try:
            inbound = self._back.receive_frames_from_device(self.node, self.call, self._after, wait)
        except RequestError as error:
            raise _call_error(self.node, error) from error
        self._after = inbound.last
        self.is_wide |= inbound.is_wide
        return tuple(map(frames.decode, inbound.frames))

    def close_sender(self) -> None:
        self._out.close()

    def close_receiver(self) -> None:
        self._back.close()


class DeviceStream:
    """The two-way byte stream of a remote call (exec, logs…); usable as a context manager."""

    def __init__(self, sealed: RemoteCallChannel, transport: HubFrameTransport) -> None:
        """Start the threads that receive frames from the hub and post frames to it."""
        self._channel = sealed
        self._transport = transport
        self.if_interrupted = ""
        """What goes on if the call ends without an answer; "" if it changes nothing."""
        self._chunks: deque[bytes] = deque()
        self._end: RemoteCallResult | None = None
        self._failure: EdgeError | None = None
        self._outbox: list[bytes] = []
        self._unread: deque[SentFrame] = deque()
        # A chunk and its credit may each have to wait for an earlier request to the hub.
        self._window = CongestionWindow(
            minimum=channel.CREDIT_STEP_BYTES + channel.CHUNK_BYTES_MIN,
            queue_delay=QUEUE_DELAY + 2 * transport.round_trip,
            idle_round_trip=transport.round_trip + transport.device_round_trip,
        )
        self._changed = threading.Condition()
        self._keepalive_at = time.monotonic() + FIRST_KEEPALIVE_DELAY
        self._receiver = self._start_thread(self._receive, transport.close_receiver)
        self._start_thread(self._post_outbox, transport.close_sender)

    def __enter__(self) -> Self:
        """Return the stream for use in a ``with`` block."""
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        """Close the remote call, unless the device has already closed it."""
        if isinstance(error, KeyboardInterrupt) and self.if_interrupted:
            error.add_note(self.if_interrupted)
        self.close()

    @property
    def has_ended(self) -> bool:
        """Return whether the remote call has ended."""
        return self._end is not None or self._failure is not None

    @property
    def was_cancelled(self) -> bool:
        """Return whether the device cancelled the call, as its daemon does when it stops."""
        return self._end is not None and self._end.reason == "ended"

    @property
    def was_refused(self) -> bool:
        """Return whether the device answered the call with an error."""
        return self._end is not None and bool(self._end.reason) and not self.was_cancelled

    def send(self, content: bytes) -> None:
        """Send bytes when flow control allows; raise if the remote call has ended."""
        offset = 0
        with self._changed:
            while not self.has_ended:
                chunk = content[offset : offset + self._window.chunk_bytes]
                if not (self._window.has_room and self._channel.can_send(chunk)):
                    self._changed.wait()
                    continue
                cost = channel.flow_credit_cost(chunk)
                self._unread.append(self._window.add(cost, time.monotonic()))
                self._enqueue(partial(self._channel.encode_chunk, chunk))
                offset += len(chunk)
                if offset == len(content):
                    return
        self._raise_error()

    def take(self, within: float | None = None) -> bytes | None:
        """Return the next chunk, or None after a clean end.

        Raises the call's error, or `TimeoutError` if nothing arrives ``within``
        seconds.
        """
        with self._changed:
            is_ready = self._changed.wait_for(lambda: self._chunks or self.has_ended, within)
            if not is_ready:
                raise TimeoutError
            chunk = self._chunks.popleft() if self._chunks else None
        if chunk is None:
            self._raise_error()
            return None
        # Sends flow control credit to the device, if some is due.
        self._enqueue(lambda: self._channel.mark_chunk_read(chunk))
        return chunk

    def read_all(self, limit: int, idle_timeout: float | None) -> bytes:
        """Return the whole response; raise `WireError` if it exceeds ``limit`` bytes."""
        response = bytearray()
        while (chunk := self.take(idle_timeout)) is not None:
            response += chunk
            if len(response) > limit:
                raise WireError(f"the response exceeds {limit // MIB} MiB")
        return bytes(response)

    def wait_for_end(self) -> None:
        """Discard the remaining input until the call ends; raise if it fails."""
        while self.take() is not None:
            pass

    def send_eof(self) -> None:
        """Signal the end of input to the device."""
        self._enqueue(self._channel.encode_end_of_stream)

    def close(self) -> None:
        """End the remote call on this machine and on the device."""
        with self._changed:
            self._enqueue(lambda: self._channel.encode_call_result(RemoteCallResult()))
            self._changed.wait_for(lambda: self.has_ended or not self._outbox)
        self._receiver.join(CLOSE_TIMEOUT)

    def _enqueue(self, encode: Callable[[], bytes]) -> None:
        """Queue the record that ``encode`` returns, if any; the lock keeps records in order."""
        with self._changed:
            if not self.has_ended and (record := encode()):
                self._outbox.append(record)
                self._changed.notify_all()

    def _raise_error(self) -> None:
        """Raise the error that ended the call, if there was one."""
        if self._failure is not None and self.if_interrupted:
            problem = f"{without_advice(str(self._failure))}; {self.if_interrupted}"
            raise CommandExit(exit_code_for(self._failure), problem) from self._failure
        if self._failure is not None:
            raise self._failure
        if self._end is not None and self._end.reason:
            is_refusal = self._end.reason in PERMISSION_DENIED_REASONS
            code = ExitCode.NOT_ALLOWED if is_refusal else ExitCode.FAILURE
            problem = f"{self._transport.node}: {self._end.problem}"
            if self.was_cancelled and self.if_interrupted:
                problem += f"; {self.if_interrupted}"
            raise CommandExit(code, problem)

    def _start_thread(
        self, step: Callable[[], None], close: Callable[[], None]
    ) -> threading.Thread:
        thread = threading.Thread(target=self._repeat, args=(step, close), name="call", daemon=True)
        thread.start()
        return thread

    def _repeat(self, step: Callable[[], None], close: Callable[[], None]) -> None:
        """Run ``step`` in a loop until the call ends, and record any failure for the reader."""
        failure: EdgeError = WireError("the remote call failed because of a bug in edgectl")
        try:
            while not self.has_ended:
                step()
        except EdgeError as error:
            failure = error
        finally:
            with self._changed:
                if not self.has_ended:
                    self._failure = failure
                self._changed.notify_all()
            close()

    def _post_outbox(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._outbox or self.has_ended)
            self._changed.wait_for(self._is_batch_ready, channel.BATCH_INTERVAL)
            if self.has_ended:
                return
            totals = accumulate(map(len, self._outbox[:FRAMES_MAX]))
            batch = self._outbox[: sum(total <= BATCH_BYTES_MAX for total in totals)]
        self._transport.send_batch(frames.ENCRYPTED_FRAME, batch)
        with self._changed:
            del self._outbox[: len(batch)]
            self._changed.notify_all()

    def _is_batch_ready(self) -> bool:
        """Return False while `send` is likely to add more full chunks to the next request."""
        return (
            self.has_ended
            or len(self._outbox) >= channel.FAST_BATCH_CHUNKS
            or len(self._outbox[-1]) <= channel.CHUNK_BYTES_MAX
            or not self._window.has_room
        )

    def _receive(self) -> None:
        left = self._keepalive_at - time.monotonic()
        if left <= 0:
            self._keepalive_at = time.monotonic() + KEEPALIVE_INTERVAL
            self._enqueue(self._channel.encode_flow_credit)
        received = self._transport.receive(min(max(left, 0.0), POLL_TIMEOUT))
        with self._changed:  # wakes the other threads once, and not for each frame
            for frame in received:
                self._handle_frame(frame)
            self._changed.notify_all()
        if received and len(received[-1].content) > channel.CHUNK_BYTES_MAX:
            time.sleep(channel.FAST_BATCH_INTERVAL)  # a full chunk, so more are likely to follow

    def _handle_frame(self, frame: RemoteCallFrame) -> None:
        if frame.kind == frames.UNKNOWN_CALL_FRAME:
            problem = f"{self._transport.node} lost the connection; try again"
            self._failure = CommandExit(ExitCode.UNREACHABLE, problem)
        if frame.kind != frames.ENCRYPTED_FRAME:
            return
        message = self._channel.receive(frame.content)
        if isinstance(message, DataChunk):
            self._chunks.append(message.content)
            if self._channel.can_widen and self._transport.is_wide:
                self._channel.widen()
        elif isinstance(message, RemoteCallResult):
            self._end = message
        elif isinstance(message, FlowCreditGranted):
            self._acknowledge(message.read)

    def _acknowledge(self, read: int) -> None:
        """Record that the device has acknowledged ``read`` more bytes, so that more can be sent.

        The size of the send window is adapted to the round-trip time of the last acknowledged chunk
        only, because the acknowledgement of earlier chunks was delayed.
        """
        while read > 0 and self._unread:
            chunk = self._unread.popleft()
            self._window.remove(chunk)
            read -= chunk.size
            if read <= 0:
                self._window.adapt(chunk, time.monotonic())


def _call_error(node: str, error: RequestError) -> EdgeError:
    """Convert the hub's rejection of a frame into the remote call's error."""
    if error.reason in {"not-connected", "no-call"}:
        problem = str(error).removeprefix(HUB_ERROR_PREFIX)
        return CommandExit(ExitCode.UNREACHABLE, f"cannot connect to {node}: {problem}")
    return error
