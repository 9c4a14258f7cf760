"""The mesh messages with which neighbours agree on who downloads an image or a layer."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from edge.names import Counter, Digest, Short
from edge.util import decoding
from node.images.source_config import SHARING_PREFIX

TOKEN_BYTES = 16
KEY_BYTES = 32
ClaimState = Literal["", "wants", "fetches"]


class CopyOffer(Struct, frozen=True, array_like=True):
    """Permission to copy one image or layer from the sender, over TCP."""

    token: Annotated[bytes, Meta(min_length=TOKEN_BYTES, max_length=TOKEN_BYTES)]
    """Identifies the offer. It is sent unencrypted when the connection opens."""
    key: Annotated[bytes, Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]
    layer_size: Annotated[int, Meta(ge=0, le=1 << 50)] = 0
    """The size of a layer's tar; 0 for an image."""


class Question(Struct, frozen=True, array_like=True, tag="ask"):
    """Asks about an image ID or a diff ID, and announces that the sender wants it."""

    sequence: Counter
    """Orders all messages of one sender."""
    digest: Digest
    scope: Short
    """The operator scope of the deployment that needs the data; "" for the whole fleet."""
    repository: Short = ""
    """The repository that the offered data must come from; "" for any."""


class Answer(Struct, frozen=True, array_like=True, tag="answer"):
    """Answers a question. It is sent again whenever the sender's claim changes."""

    sequence: Counter
    digest: Digest
    question: Counter
    """The sequence number of the newest question that the sender has received."""
    state: ClaimState = ""
    progress: Counter = 0
    """A number that changes while the sender's download advances."""
    offer: CopyOffer | None = None
    """Set if the sender has the data."""


def encode(message: Question | Answer) -> bytes:
    """Encode a message for the mesh."""
    return SHARING_PREFIX + msgspec.msgpack.encode(message)


def decode(body: bytes) -> Question | Answer | None:
    """Decode a message that begins with `SHARING_PREFIX`; return None if it is malformed."""
    message: Question | Answer | None = decoding.try_decode(
        body[1:], Question | Answer, codec=decoding.MSGPACK
    )
    return message
