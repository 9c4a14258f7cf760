"""The mesh wire format: a clear header and encrypted MessagePack, up to 1,200 bytes.

The header has the sender's id hash (confirmed by decryption), its session id and a
counter. It is also the nonce, so no two datagrams share one. The payload names the
receiver's session, so datagrams recorded before the receiver's last start are rejected.
`docs/protocol.md` has the layout.
"""

import hashlib
from functools import lru_cache
from typing import Annotated

import msgspec
from msgspec import Meta

VERSION = 1
DATAGRAM_MAX = 1200  # bytes: fits the smallest MTU of IPv6 with room to spare
HINT_BYTES, SESSION_BYTES = 8, 8
HEADER_BYTES = 1 + HINT_BYTES + SESSION_BYTES + 4
SEAL_BYTES = 16  # Poly1305
BODY_MAX = 600  # bytes of one application message
INNER_MAX = 1000  # bytes of a datagram that is forwarded inside another
KEY_MAX = 160  # characters of a gossip key
RUMOUR_MAX = 128  # bytes
LISTED_MAX = 60  # feeds in one `Compare`

Hint = Annotated[bytes, Meta(min_length=HINT_BYTES, max_length=HINT_BYTES)]
Number = Annotated[int, Meta(ge=0, lt=2**32)]
Sequence = Annotated[int, Meta(ge=0, lt=2**62)]
Digest = Annotated[int, Meta(ge=0, lt=2**32)]


class Rumour(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A key and value that a device signs about itself; an empty body withdraws it."""

    about: Hint
    key: Annotated[str, Meta(max_length=KEY_MAX)]
    sequence: Sequence
    body: Annotated[bytes, Meta(max_length=RUMOUR_MAX)]
    signature: Annotated[bytes, Meta(min_length=64, max_length=64)]


class Suspicion(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Gossip that a device is unresponsive; a higher incarnation refutes it."""

    about: Hint
    incarnation: Number


Gossip = Rumour | Suspicion


class Hello(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The handshake that exchanges session ids; the only message that needs none."""


class Ping(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A probe; answered by `Ack` on the same route, twice if ``is_suspect``."""

    number: Number
    digest: Digest
    """The digest of all gossip entries that the sender has."""
    is_suspect: bool = False


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The reply to a `Ping`, encrypted end to end even if it is forwarded."""

    number: Number
    digest: Digest


class Carry(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Asks the receiver to forward a datagram to a third device, as `Forwarded`."""

    to: Hint
    datagram: Annotated[bytes, Meta(max_length=INNER_MAX)]


class Carried(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A third device's datagram, forwarded by the sender."""

    datagram: Annotated[bytes, Meta(max_length=INNER_MAX)]


class Tell(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """An application message for the user of the mesh."""

    body: Annotated[bytes, Meta(max_length=BODY_MAX)]


class News(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """An empty message, sent only for the gossip that accompanies it."""


class Compare(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The sender's feed digests; the receiver replies with the entries that differ."""

    feeds: Annotated[tuple[tuple[Hint, Digest], ...], Meta(max_length=LISTED_MAX)]


Body = Hello | Ping | Ack | Carry | Carried | Tell | News | Compare


class Plain(msgspec.Struct, frozen=True, array_like=True):
    """The encrypted part of a datagram."""

    session: Annotated[bytes, Meta(max_length=SESSION_BYTES)]
    """The receiver's session id; b"" if the sender does not know it."""
    flags: Annotated[int, Meta(ge=0, le=255)]
    incarnation: Number
    body: Body
    gossip: Annotated[tuple[Gossip, ...], Meta(max_length=32)] = ()


class Header(msgspec.Struct, frozen=True):
    """The clear part of a datagram: sender's id hash, session id and counter."""

    hint: bytes
    session: bytes
    count: int


HAS_HUB, IS_LEAVING, IS_RESTARTING = 1, 2, 4
"""Sender flags: it is connected to the hub, is leaving, or is restarting its daemon."""
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Plain)
_entry_decoder = msgspec.msgpack.Decoder(Rumour)


@lru_cache(maxsize=512)
def hint(device: str) -> bytes:
    """Return the 8-byte hash that identifies a device in datagrams."""
    return hashlib.blake2b(device.encode(), digest_size=HINT_BYTES).digest()


def write_header(header: Header) -> bytes:
    count = header.count.to_bytes(4, "big")
    return bytes([VERSION]) + header.hint + header.session + count


def read_header(datagram: bytes) -> Header | None:
    """Decode the unverified header; return None if it is not a mesh datagram."""
    shortest = HEADER_BYTES + SEAL_BYTES
    if not shortest < len(datagram) <= DATAGRAM_MAX or datagram[0] != VERSION:
        return None
    middle, end = 1 + HINT_BYTES, HEADER_BYTES - 4
    return Header(
        hint=datagram[1:middle],
        session=datagram[middle:end],
        count=int.from_bytes(datagram[end:HEADER_BYTES], "big"),
    )


def encode(payload: Plain) -> bytes:
    """Encode a payload for encryption."""
    return _encoder.encode(payload)


def decode(content: bytes) -> Plain | None:
    """Decode a decrypted payload; return None if it is invalid."""
    try:
        return _decoder.decode(content)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None


def write_rumour(entry: Rumour) -> bytes:
    """Encode a single gossip entry, to be passed on outside the mesh."""
    return _encoder.encode(entry)


def read_rumour(content: bytes) -> Rumour | None:
    """Decode a single gossip entry; return None if it is invalid."""
    try:
        return _entry_decoder.decode(content[:DATAGRAM_MAX])
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None


def size(gossip: Gossip) -> int:
    """Return how many bytes a gossip item takes in a datagram."""
    return len(_encoder.encode(gossip))
