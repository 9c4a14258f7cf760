"""One end of a remote call's encrypted stream, with credit-based flow control.

Each end may send only as much as the other has granted. Consumed data is granted again
in a credit message. So a stream that is not read stops, and never fills a hub or a
device, or delays a deployment.

On a fast link, a sender uses larger chunks, and the receiver may then widen the window.

Records are numbered. A duplicate is ignored, and a missing one ends the call, because a
gap would corrupt a transferred file.
"""

import msgspec

from edge.errors import WireError
from edge.sealing import PairKey
from edge.util import decoding

FLOW_WINDOW_BYTES = 128 * 1024
"""The most unread bytes in each direction at the start of a remote call."""
CREDIT_STEP_BYTES = FLOW_WINDOW_BYTES // 4
"""A receiver returns credit once it has read this much."""
EXTRA_CREDIT_BYTES = 96 * 1024
"""Added to a receiver's first credit, to widen the window.

It exceeds any credit for read data, so the two can be told apart. A hub buffers two whole windows.
"""
NARROW_WINDOW_BYTES = FLOW_WINDOW_BYTES + EXTRA_CREDIT_BYTES
WIDE_WINDOW_BYTES = 4 * NARROW_WINDOW_BYTES
"""Holds the most chunks that a sender has in flight, in their largest size."""
CHUNK_BYTES_MIN = 16 * 1024
"""The chunk size on a slow link, and always that of release 0.6.0. Less is never split."""
CHUNK_BYTES_MAX = 60 * 1024
"""The chunk size on a fast link. With `CREDIT_STEP_BYTES`, it stays below `EXTRA_CREDIT_BYTES`."""
BATCH_INTERVAL = 0.01
"""Seconds between a transfer's credits, so that each covers several chunks."""
FAST_BATCH_INTERVAL = 0.02
"""Seconds between credits or polls on a fast link: half of the delay that a sender tolerates."""
FAST_BATCH_CHUNKS = 6
"""The largest chunks that fit one request to the hub, and that one credit covers on a fast link."""
CHUNK_OVERHEAD = 32
"""Extra bytes of flow control credit charged per chunk, since even empty chunks use memory."""
SEQUENCE_NUMBER_BYTES = 8
NONCE_PADDING = bytes(24 - 1 - SEQUENCE_NUMBER_BYTES)  # to libsodium's 24 bytes
DATA_RECORD = b"d"
CREDIT_RECORD = b"c"
WIDE_CREDIT_RECORD = b"w"
"""Has the bytes read and the extra credit as two numbers. Release 0.6.0 cannot read it."""
FINISH_RECORD = b"f"
END_RECORD = b"e"


class RemoteCallResult(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of a remote call (exec, logs…); an empty ``reason`` means success."""

    reason: str = ""
    problem: str = ""


class DataChunk(msgspec.Struct, frozen=True):
    """A chunk of stream data from the peer."""

    content: bytes


class FlowCreditGranted(msgspec.Struct, frozen=True):
    """Flow control event: the peer has room for more data."""

    read: int = 0
    """The cost of the chunks that the peer has read since its last credit."""


class EndOfStream(msgspec.Struct, frozen=True):
    """The peer will send no more data, but still receives."""


ChannelEvent = DataChunk | FlowCreditGranted | EndOfStream | RemoteCallResult


def flow_credit_cost(chunk: bytes) -> int:
    """Return how much flow control credit a chunk uses."""
    return len(chunk) + CHUNK_OVERHEAD


class RemoteCallChannel(msgspec.Struct, kw_only=True):
    """One end of the encrypted stream of a remote call (exec, logs…).

    ``is_device`` is part of the nonce, so a message cannot be reflected to its sender.
    """

    key: PairKey
    is_device: bool
    send_credit: int = FLOW_WINDOW_BYTES
    """Bytes that the peer can still accept."""
    is_wide: bool = False
    """Whether the peer may send `WIDE_WINDOW_BYTES` ahead."""
    is_fast: bool = False
    """Whether the last chunk that was read had the largest size, and came in a wide window."""
    _has_large_chunks: bool = False
    _sent: int = 0
    _received: int = 0
    _granted: int = FLOW_WINDOW_BYTES
    """Bytes that the peer may still send."""
    _consumed: int = 0
    """Bytes that were read here but not yet returned to the peer as flow control credit."""
    _extra_credit: int = EXTRA_CREDIT_BYTES

    @property
    def can_widen(self) -> bool:
        """Return whether the peer has shown that its link is fast, and that it is not 0.6.0."""
        return self._has_large_chunks and not self.is_wide

    @property
    def owes_credit(self) -> bool:
        """Return whether a whole chunk has been read since the last credit."""
        return self._consumed >= CHUNK_BYTES_MIN

    def widen(self) -> None:
        """Widen the peer's window with the next credit; check `can_widen` first."""
        self.is_wide = True
        self._extra_credit += WIDE_WINDOW_BYTES - NARROW_WINDOW_BYTES

    def can_send(self, chunk: bytes) -> bool:
        """Return whether flow control allows sending this chunk now."""
        return self.send_credit >= flow_credit_cost(chunk)

    def encode_chunk(self, content: bytes) -> bytes:
        """Encrypt a chunk of the stream; check `can_send` first."""
        self.send_credit -= flow_credit_cost(content)
        return self.seal(DATA_RECORD + content)

    def mark_chunk_read(self, chunk: bytes) -> bytes:
        """Record that a chunk was read; return a flow control message if one is due, else b""."""
        self._consumed += flow_credit_cost(chunk)
        step = CREDIT_STEP_BYTES
        self.is_fast = False
        if self.is_wide and not self._extra_credit:
            self.is_fast = len(chunk) == CHUNK_BYTES_MAX
            step = FAST_BATCH_CHUNKS * CHUNK_BYTES_MAX if self.is_fast else WIDE_WINDOW_BYTES // 4
        return self.encode_flow_credit() if self._consumed >= step else b""

    def encode_flow_credit(self) -> bytes:
        """Return an encrypted flow control message; with zero credit it is a keepalive."""
        amount = self._consumed + self._extra_credit
        record = CREDIT_RECORD + amount.to_bytes(4)
        if self.is_wide:
            record = (
                WIDE_CREDIT_RECORD + self._consumed.to_bytes(4) + self._extra_credit.to_bytes(4)
            )
        self._extra_credit = 0
        self._consumed = 0
        self._granted += amount
        return self.seal(record)

    def encode_end_of_stream(self) -> bytes:
        """Return the encrypted message that no more data will be sent."""
        return self.seal(FINISH_RECORD)

    def encode_call_result(self, outcome: RemoteCallResult) -> bytes:
        """Return the encrypted message that ends the remote call and gives its outcome."""
        return self.seal(END_RECORD + msgspec.json.encode(outcome))

    def seal(self, content: bytes) -> bytes:
        """Encrypt a record, and prefix it with its sequence number."""
        number = self._sent.to_bytes(SEQUENCE_NUMBER_BYTES, "big")
        self._sent += 1
        return number + self.key.seal(_nonce(number, is_device=self.is_device), content)

    def decrypt_record(self, record: bytes) -> bytes | None:
        """Decrypt a record from the peer; return None for a duplicate.

        Raises `WireError` if it is not authentic or follows a gap.
        """
        number = record[:SEQUENCE_NUMBER_BYTES]
        box = record[SEQUENCE_NUMBER_BYTES:]
        count = int.from_bytes(number, "big")
        if count < self._received:
            return None
        nonce = _nonce(number.rjust(SEQUENCE_NUMBER_BYTES), is_device=not self.is_device)
        content = self.key.open(nonce, box)
        if content is None:
            raise WireError("cannot decrypt remote call data: wrong key or damaged data")
        if count > self._received:
            raise WireError("cannot continue the remote call: some data was lost")
        self._received += 1
        return content

    def receive(self, record: bytes) -> ChannelEvent | None:
        """Decrypt and decode a record from the peer; return None for a duplicate.

        Raises `WireError` for a protocol violation, which ends the call.
        """
        content = self.decrypt_record(record)
        if content is None:
            return None
        kind = content[:1]
        rest = content[1:]
        if kind == DATA_RECORD:
            self._granted -= flow_credit_cost(rest)
            if self._granted < 0:
                raise WireError("cannot accept remote call data: flow control limit exceeded")
            self._has_large_chunks |= len(rest) > CHUNK_BYTES_MIN
            return DataChunk(rest)
        if kind == WIDE_CREDIT_RECORD:
            read = int.from_bytes(rest[:4])
            extra = int.from_bytes(rest[4:])
            self.send_credit = min(self.send_credit + read + extra, WIDE_WINDOW_BYTES)
            return FlowCreditGranted(read=read)
        if kind == CREDIT_RECORD:
            granted = int.from_bytes(rest, "big")
            self.send_credit = min(self.send_credit + granted, NARROW_WINDOW_BYTES)
            return FlowCreditGranted(read=granted % EXTRA_CREDIT_BYTES)
        return EndOfStream() if kind == FINISH_RECORD else _end(kind, rest)


def _end(kind: bytes, rest: bytes) -> RemoteCallResult:
    if kind == END_RECORD:
        return decoding.decode(rest, RemoteCallResult, "cannot read the result of the remote call")
    raise WireError("cannot read remote call data: unknown message type")


def _nonce(number: bytes, *, is_device: bool) -> bytes:
    return bytes([is_device]) + NONCE_PADDING + number
