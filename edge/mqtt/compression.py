"""Compresses MQTT messages between the hub and a device: reports, events, desired state and plans.

Base64 hides the repetitions in a signed document from zlib, so payloads are decoded first. The
receiver restores the exact message, and verifies it like any other.
"""

import re
import zlib
from typing import Annotated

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
_PAYLOAD = re.compile(rb'(?<="payload":")([\w-]+)')
_Pieces = Annotated[list[bytes], msgspec.Meta(max_length=2 * envelope.BUNDLE_COUNT_MAX + 1)]
"""A message, split before and after each payload. Every second piece is a decoded payload."""


def compress(message: bytes) -> bytes:
    """Compress a JSON message, unless it is too large or does not shrink."""
    if len(message) > MESSAGE_MAX:
        return message
    pieces = _PAYLOAD.split(message)
    try:
        pieces[1::2] = [sealing.from_text(each.decode()) for each in pieces[1::2]]
    except ValueError:
        return message
    packed = msgspec.msgpack.encode(pieces)
    if len(packed) > MESSAGE_MAX:
        return message
    return min(message, MARKER + zlib.compress(packed), key=len)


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
