"""The messages in which a device streams logs to an operator.

Records are sent compressed but unparsed; the operator's machine parses them. Readers
ignore unknown fields. Each message has a length prefix, because a remote call is a
plain byte stream.
"""

import zlib

import msgspec

from edge.errors import WireError
from edge.util import decoding

DEVICE_LOG_NAME = "edge-node"
"""The source name of the device's own event log."""
CHUNK_MAX_BYTES = 256 * 1024
"""The most bytes of log records in one message, before compression."""
COMPRESSION_LEVEL = 1
LENGTH_PREFIX_BYTES = 4
MESSAGE_MAX_BYTES = 2 * CHUNK_MAX_BYTES


class LogChunk(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag="piece"):
    """A compressed batch of log records from one container or from the device's event log."""

    source: str
    """The name of the log's source: a specific container, or the device's event log."""
    slot: str = ""
    """The ID of the container's replica, or "" for the device's event log."""
    mark: str = ""
    packed: bytes = b""
    has_gap: bool = False
    """Whether earlier lines were rotated away before they were read."""
    missing: int = 0
    """The number of those lines, or 0 if it is unknown."""


class EndOfExistingLogs(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag="pause"):
    """A message that all existing log records have been sent; ``now`` is the device's time."""

    now: float


LogMessage = LogChunk | EndOfExistingLogs
_ENCODER = msgspec.msgpack.Encoder()
_MESSAGES = msgspec.msgpack.Decoder(LogMessage)


def compress(records: bytes) -> bytes:
    """Compress records for sending."""
    return zlib.compress(records, COMPRESSION_LEVEL) if records else b""


def decompress(chunk: LogChunk) -> bytes:
    """Return a chunk's records; raise `WireError` if invalid or too large."""
    if not chunk.packed:
        return b""
    decompressor = zlib.decompressobj()
    try:
        records = decompressor.decompress(chunk.packed, CHUNK_MAX_BYTES)
    except zlib.error as error:
        raise WireError(f"cannot unpack a log: {error}") from error
    if not decompressor.eof:
        raise WireError("cannot unpack a log: the device sent too much data in one message")
    return records


def encode(message: LogMessage) -> bytes:
    """Encode a message with its length prefix."""
    body = _ENCODER.encode(message)
    return len(body).to_bytes(LENGTH_PREFIX_BYTES, "big") + body


class LogStreamDecoder:
    """Reassembles log messages from a byte stream."""

    def __init__(self) -> None:
        self._buffer = b""

    def feed(self, content: bytes) -> tuple[LogMessage, ...]:
        """Buffer received bytes and return the log messages now complete; may raise `WireError`."""
        decoded = []
        rest = self._buffer + content
        while len(rest) >= LENGTH_PREFIX_BYTES:
            end = LENGTH_PREFIX_BYTES + int.from_bytes(rest[:LENGTH_PREFIX_BYTES], "big")
            if end > MESSAGE_MAX_BYTES:
                raise WireError("cannot read a log: the device sent too much data in one message")
            if len(rest) < end:
                break
            decoded.append(_decode(rest[LENGTH_PREFIX_BYTES:end]))
            rest = rest[end:]
        self._buffer = rest
        return tuple(decoded)


def _decode(body: bytes) -> LogMessage:
    try:
        message: LogMessage = _MESSAGES.decode(body)
    except decoding.DECODE_ERRORS as error:
        raise WireError(f"cannot read a log: {error}") from error
    return message
