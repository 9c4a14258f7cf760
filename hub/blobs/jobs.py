"""The messages between the hub and its blob worker process."""

import struct

import msgspec
from msgspec import Struct

from edge.api.blobs import UploadStatus
from hub.blobs.store import BlobStore

LENGTH = struct.Struct(">I")


class StorePieces(Struct, frozen=True, kw_only=True, tag=True):
    """Add a pack's pieces to an upload, and store the blob if it is then complete."""

    digest: str
    size: int
    scope: str
    first_piece: int
    pack: bytes
    quota: int | None = None


class StoreIndex(Struct, frozen=True, kw_only=True, tag=True):
    """Verify and store a compressed image index."""

    image_id: str
    scope: str
    index: bytes
    quota: int | None = None


class MakeDelta(Struct, frozen=True, kw_only=True, tag=True):
    """Make and cache a delta between stored blobs."""

    digest: str
    bases: tuple[str, ...]


class VerifyFile(Struct, frozen=True, kw_only=True, tag=True):
    """Verify a layer or an image index. The result is not ``stored`` if it was damaged."""

    digest: str


Job = StorePieces | StoreIndex | MakeDelta | VerifyFile


class JobRequest(Struct, frozen=True):
    """A job, with a request number that identifies its result."""

    number: int
    store: BlobStore
    job: Job


class JobResult(Struct, frozen=True):
    """A job's outcome; ``error`` is an HTTP status, a reason code and a message."""

    number: int
    status: UploadStatus = UploadStatus()
    error: tuple[int, str, str] | None = None


def encode_message(message: JobRequest | JobResult) -> bytes:
    """Return a message as MessagePack, with its length in front."""
    body = msgspec.msgpack.encode(message)
    return LENGTH.pack(len(body)) + body
