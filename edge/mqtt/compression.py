"""Compresses MQTT messages between the hub and a device: reports, events, desired state and plans.

Base64 hides the repetitions in a signed document from zlib, so payloads are decoded first. The
receiver restores the exact message, and verifies it like any other.
"""

import re
import zlib
from functools import lru_cache
from typing import Annotated, Any

import msgspec

from edge import envelope, sealing
from edge.util import decoding
from edge.util.units import KIB

SCHEMA = 15
"""Devices from this schema version on read compressed messages."""
MARKER = b"Z"
"""The first byte of a compressed message. No JSON text begins with it."""
MESSAGE_MAX = 64 * KIB
"""The largest message that is compressed.

It limits the hub's work for each device, and the work that a few hostile bytes can cause.
"""
PREFIX_CACHE_SIZE = 4
"""How many zlib streams a `PrefixCache` keeps. Each takes 256 KiB."""
_PAYLOAD_KEY = b'"payload":"'
_PAYLOAD = re.compile(rb"(?<=%s)([\w-]+)" % _PAYLOAD_KEY)
_Pieces = Annotated[list[bytes], msgspec.Meta(max_length=2 * envelope.BUNDLE_COUNT_MAX + 1)]
"""A message, split before and after each payload. Every second piece is a decoded payload."""


class _Stream(msgspec.Struct, frozen=True, kw_only=True):
    """The state of zlib after the first part of a message, which many devices share."""

    compressor: Any
    output: bytes
    consumed: int


def _start_stream(head: bytes) -> _Stream:
    """Compress the part of a message before its last payload; raise ValueError if malformed."""
    pieces = _PAYLOAD.split(head)
    pieces[1::2] = [sealing.from_text(each.decode()) for each in pieces[1::2]]
    # The array's header must count the two pieces that follow.
    packed = msgspec.msgpack.encode([*pieces, b"", b""]).removesuffix(_pack(b"", b""))
    compressor = zlib.compressobj()
    return _Stream(compressor=compressor, output=compressor.compress(packed), consumed=len(packed))


def _pack(payload: bytes, text: bytes) -> bytes:
    return msgspec.msgpack.encode(payload) + msgspec.msgpack.encode(text)


class PrefixCache:
    """Saves repeated work for messages that differ only from their last payload on.

    In a rollout, all devices get the same revisions and health reports before their assignment.
    """

    def __init__(self) -> None:
        self._cached_stream = lru_cache(maxsize=PREFIX_CACHE_SIZE)(_start_stream)

    def start_stream(self, head: bytes) -> _Stream:
        stream = self._cached_stream(head)
        return msgspec.structs.replace(stream, compressor=stream.compressor.copy())


def compress(message: bytes, cache: PrefixCache | None = None) -> bytes:
    """Compress a JSON message, unless it is too large or does not shrink."""
    if len(message) > MESSAGE_MAX:
        return message
    before, key, tail = message.rpartition(_PAYLOAD_KEY)
    payload, quote, after = tail.partition(b'"') if key else (b"", b"", tail)
    try:
        stream = cache.start_stream(before + key) if cache else _start_stream(before + key)
        packed = _pack(sealing.from_text(payload.decode()), quote + after)
    except ValueError:
        return message
    if stream.consumed + len(packed) > MESSAGE_MAX:
        return message
    ending: bytes = stream.compressor.compress(packed) + stream.compressor.flush()
    return min(message, MARKER + stream.output + ending, key=len)


def decompress(message: bytes) -> bytes:
    """Return the original of a compressed message.

    Any other input is returned unchanged. The caller thus rejects a damaged or oversized message
    as malformed.
    """
    if not message.startswith(MARKER):
        return message
    stream = zlib.decompressobj()
    try:
        packed = stream.decompress(message.removeprefix(MARKER), MESSAGE_MAX)
    except zlib.error:
        return message
    pieces = decoding.try_decode(packed, _Pieces, codec=decoding.MSGPACK)
    if pieces is None or not stream.eof or stream.unused_data:
        return message
    pieces[1::2] = [sealing.to_text(each).encode() for each in pieces[1::2]]
    return b"".join(pieces)
