"""The frame format of remote calls (exec, logs…), which hub and broker forward.

| bytes | content |
|---|---|
| 16 | the call id, chosen at random by the operator |
| 1 | the kind: greeting, introduction, sealed, unknown |
| rest | the greeting's key, the introduction, or a numbered encrypted record |
"""

import msgspec

from edge.errors import WireError

CALL_ID_BYTES = 16
FRAME_BYTES_MAX = 64 * 1024
"""The size limit of a frame; it must fit a signed command that is base64-encoded twice."""
CLIENT_HELLO_FRAME = 1
DEVICE_HELLO_FRAME = 2
ENCRYPTED_FRAME = 3
UNKNOWN_CALL_FRAME = 4
FRAME_KINDS = frozenset(
    {CLIENT_HELLO_FRAME, DEVICE_HELLO_FRAME, ENCRYPTED_FRAME, UNKNOWN_CALL_FRAME}
)


class RemoteCallFrame(msgspec.Struct, frozen=True, kw_only=True):
    """One message of a remote call, as hub and broker forward it."""

    call: bytes
    kind: int
    content: bytes


def encode(frame: RemoteCallFrame) -> bytes:
    return frame.call + bytes([frame.kind]) + frame.content


def decode(data: bytes) -> RemoteCallFrame:
    """Decode a frame; raise `WireError` if it is invalid."""
    if not CALL_ID_BYTES < len(data) <= FRAME_BYTES_MAX or data[CALL_ID_BYTES] not in FRAME_KINDS:
        raise WireError(f"cannot read a remote call frame of {len(data)} bytes: it is invalid")
    return RemoteCallFrame(
        call=data[:CALL_ID_BYTES], kind=data[CALL_ID_BYTES], content=data[CALL_ID_BYTES + 1 :]
    )
