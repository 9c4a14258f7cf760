"""API types for remote calls (exec, logs…) to devices: encrypted frames in base64."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc
from edge.names import Counter

FRAMES_MAX = 64


class Outbound(Struct, frozen=True, kw_only=True):
    """Encrypted messages of a remote call (exec, logs…) that a client sends to a device."""

    frames: Annotated[
        tuple[bytes, ...],
        Meta(
            min_length=1, max_length=FRAMES_MAX, description="encrypted frames of one remote call"
        ),
    ]
    audit: Annotated[
        str, Meta(max_length=4096, description="with the first frame: the signed audit record")
    ] = ""


class Inbound(Struct, frozen=True, kw_only=True):
    """Encrypted messages of a remote call (exec, logs…) received from a device."""

    frames: tuple[bytes, ...] = ()
    last: Annotated[Counter, doc("the last frame's number; pass it as `after` next time")] = 0
    is_wide: Annotated[bool, doc("whether the hub buffers a wide flow control window")] = False


class Passed(Struct, frozen=True, kw_only=True):
    """Confirms that the hub forwarded a remote call's messages to the device."""

    frames: Annotated[Counter, doc("number of frames")]
