"""One end of a remote call's encrypted stream, with credit-based flow control.

Each end may send only as much as the other has granted. Consumed data is granted again
in a credit message. So a stream that is not read stops, and never fills a hub or a
device, or delays a deployment.

Records are numbered. A duplicate is ignored, and a missing one ends the call, because a
gap would corrupt a transferred file.
"""

from collections.abc import Iterator

import msgspec

from edge.errors import WireError
from edge.sealing import PairKey

WINDOW = 128 * 1024
"""Bytes in flight in one direction: half a second on a mobile link."""
PIECE_MAX = 16 * 1024
"""Bytes per chunk; a deployment waits behind at most one."""
PIECE_COST = 32
"""Bytes charged per chunk on top of its content, since empty ones use memory too."""
NUMBER_BYTES = 8
PADDING = bytes(24 - 1 - NUMBER_BYTES)  # to libsodium's 24 bytes
DATA, CREDIT, FINISH, END = b"d", b"c", b"f", b"e"


class End(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of a call; an empty ``reason`` means success."""

    reason: str = ""
    problem: str = ""


class Piece(msgspec.Struct, frozen=True):
    """A chunk of stream data from the peer."""

    content: bytes


class Credit(msgspec.Struct, frozen=True):
    """The peer has room for more data."""


class Finish(msgspec.Struct, frozen=True):
    """The peer will send no more data, but still receives."""


Heard = Piece | Credit | Finish | End


def pieces(content: bytes) -> Iterator[bytes]:
    """Split content into chunks; empty content yields one empty chunk."""
    for offset in range(0, max(len(content), 1), PIECE_MAX):
        yield content[offset : offset + PIECE_MAX]


def cost(chunk: bytes) -> int:
    """Return how much flow control credit a chunk uses."""
    return len(chunk) + PIECE_COST


class Line(msgspec.Struct, kw_only=True):
    """One end of a call; ``is_device`` is in the nonce, to prevent reflection."""

    key: PairKey
    is_device: bool
    room: int = WINDOW
    """Bytes that the peer can still accept."""
    _sent: int = 0
    _received: int = 0
    _granted: int = WINDOW
    """Bytes that the peer may still send."""
    _consumed: int = 0
    """Bytes consumed here and not yet granted again."""

    def can_send(self, chunk: bytes) -> bool:
        """Return whether there is enough credit to send a chunk."""
        return self.room >= cost(chunk)

    def piece(self, content: bytes) -> bytes:
        """Encrypt a chunk of the stream; check `can_send` first."""
        self.room -= cost(content)
        return self.seal(DATA + content)

    def taken(self, chunk: bytes) -> bytes:
        """Record a consumed chunk; return a credit message if one is due, else b""."""
        self._consumed += cost(chunk)
        if self._consumed < WINDOW // 4:
            return b""
        return self.alive()

    def alive(self) -> bytes:
        """Return an encrypted credit message; with zero credit it is a keepalive."""
        amount, self._consumed = self._consumed, 0
        self._granted += amount
        return self.seal(CREDIT + amount.to_bytes(4, "big"))

    def finish(self) -> bytes:
        """Return the encrypted message that no more data will be sent."""
        return self.seal(FINISH)

    def end(self, outcome: End) -> bytes:
        """Return the encrypted message that ends the call."""
        return self.seal(END + msgspec.json.encode(outcome))

    def seal(self, content: bytes) -> bytes:
        """Encrypt a record, and prefix it with its sequence number."""
        number = self._sent.to_bytes(NUMBER_BYTES, "big")
        self._sent += 1
        return number + self.key.seal(_nonce(number, is_device=self.is_device), content)

    def open(self, record: bytes) -> bytes | None:
        """Decrypt a record from the peer; return None for a duplicate.

        Raises `WireError` if it is not authentic or follows a gap.
        """
        number, box = record[:NUMBER_BYTES], record[NUMBER_BYTES:]
        count = int.from_bytes(number, "big")
        if count < self._received:
            return None
        nonce = _nonce(number.rjust(NUMBER_BYTES), is_device=not self.is_device)
        content = self.key.open(nonce, box)
        if content is None:
            raise WireError("cannot decrypt call data: it is not from the peer")
        if count > self._received:
            raise WireError("cannot continue the call: some data was lost")
        self._received += 1
        return content

    def hear(self, record: bytes) -> Heard | None:
        """Decrypt and decode a record from the peer; return None for a duplicate.

        Raises `WireError` for a protocol violation, which ends the call.
        """
        content = self.open(record)
        if content is None:
            return None
        kind, rest = content[:1], content[1:]
        if kind == DATA:
            self._granted -= cost(rest)
            if self._granted < 0:
                raise WireError("cannot accept call data: flow control limit exceeded")
            return Piece(rest)
        if kind == CREDIT:
            self.room = min(self.room + int.from_bytes(rest, "big"), WINDOW)
            return Credit()
        return Finish() if kind == FINISH else _end(kind, rest)


def _end(kind: bytes, rest: bytes) -> End:
    try:
        if kind == END:
            return msgspec.json.decode(rest, type=End)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise WireError("cannot read how a call ended") from error
    raise WireError("cannot read call data: unknown message type")


def _nonce(number: bytes, *, is_device: bool) -> bytes:
    return bytes([is_device]) + PADDING + number
