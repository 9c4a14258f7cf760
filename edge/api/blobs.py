"""The requests and responses of the hub's blob store."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc

QUERY_DIGESTS_MAX = 1024
UPLOAD_PIECES_MAX = 16
"""The most pieces in one upload request. It bounds the hub's work and memory for a request."""
UPLOAD_BODY_MAX_BYTES = 5 << 20
DEVICE_AUTH_SCHEME = "Tutti-Device"
Digest = Annotated[str, Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]
_Digests = Annotated[tuple[Digest, ...], Meta(max_length=QUERY_DIGESTS_MAX)]


class BlobQuery(Struct, frozen=True, kw_only=True):
    """Asks which images and blobs the hub has."""

    images: Annotated[_Digests, doc("image IDs")] = ()
    blobs: Annotated[_Digests, doc("diff IDs")] = ()
    bases: Annotated[_Digests, doc("the diff IDs that a reader has, for `pack_sizes`")] = ()


class BlobQueryResult(Struct, frozen=True, kw_only=True):
    """The queried images and blobs that the hub has and that the operator may use."""

    images: Annotated[tuple[str, ...], doc("the images that are stored with all layers")] = ()
    pack_sizes: Annotated[
        dict[str, int], doc("for each stored blob, the bytes of its smallest existing pack")
    ] = {}


class UploadStatus(Struct, frozen=True, kw_only=True):
    """The progress of an upload."""

    pieces: Annotated[int, doc("the number of pieces received; the upload continues there")] = 0
    stored: Annotated[bool, doc("whether the upload is complete and verified")] = False


def device_login_message(hub: str, nonce: str) -> bytes:
    """Return the bytes that a device signs to read blobs. No signed document begins like this."""
    return f"tutti-blobs-v1 {hub} {nonce}".encode()


def abbreviate(digest: str) -> str:
    """Return the 16 hexadecimal digits by which a download request offers a base."""
    return digest.removeprefix("sha256:")[:16]
