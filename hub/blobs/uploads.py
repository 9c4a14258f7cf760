"""Verifies uploads and adds them to the store. It runs in the worker process."""

import io
import os
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path

from edge.api.blobs import UPLOAD_PIECES_MAX, UploadStatus
from edge.blobs import image_index, packs
from edge.blobs.image_index import INDEX_MAX_BYTES
from edge.blobs.packs import PIECE_BYTES, Header, InvalidPackError, Piece
from edge.errors import RequestError, StoreError
from edge.util import files
from hub.blobs import pack_files, quota
from hub.blobs.jobs import StoreIndex, StorePieces
from hub.blobs.store import BlobStore

SMALL_BLOB_BYTES = 16 << 20
SMALL_BLOB_LEVEL = 3
"""A small blob that arrives as a delta is stored at this zstd level: 14 % larger, 4 times faster.

The operator waits for that, and most devices will download only the delta.
"""


def store_index(store: BlobStore, job: StoreIndex) -> UploadStatus:
    """Store an image index, if the uploader's scope has uploaded all of its layers.

    Otherwise an operator could read another scope's layers by listing them in an image.
    """
    index = image_index.decode_index(packs.decompress(job.index, INDEX_MAX_BYTES), job.image_id)
    for layer in index.layers:
        blob = store.find_blob(layer.digest, job.scope)
        if blob is None:
            problem = f"layer {layer.digest} is missing; upload the layers before the index"
            raise RequestError(HTTPStatus.CONFLICT, "missing-layer", problem)
        if blob.size != layer.size:
            raise InvalidPackError(f"layer {layer.digest} has {blob.size} bytes, not {layer.size}")
    compressed = packs.compress(image_index.encode_index(index), packs.STORAGE_LEVEL)
    quota.check_quota(store, job.scope, job.quota, len(compressed))
    store.make_room(len(compressed))
    store.add_image(job.image_id, index.layers, job.scope, compressed)
    return UploadStatus(stored=True)


def store_pieces(store: BlobStore, job: StorePieces) -> UploadStatus:
    """Continue an upload. An error discards it, so it neither blocks a retry nor takes room."""
    path = store.upload_path(job.digest, job.size, job.scope)
    try:
        return _continue_upload(store, job, path)
    except Exception:
        path.unlink(missing_ok=True)
        raise


def _continue_upload(store: BlobStore, job: StorePieces, path: Path) -> UploadStatus:
    ends = []
    total = packs.piece_count(job.size)
    if path.exists():
        with path.open("rb") as file:
            ends = pack_files.record_ends(file)
    received = max(len(ends) - 1, 0)
    if job.first_piece > received:  # a repeated last request, or another client finished first
        blob = store.find_blob(job.digest, job.scope)
        is_stored = blob is not None and blob.size == job.size
        return UploadStatus(pieces=total if is_stored else received, stored=is_stored)
    records = list(_whole_pieces(store, job))[received - job.first_piece :]
    received += len(records)
    if not records and received < total:
        return UploadStatus(pieces=received)
    quota.check_quota(store, job.scope, job.quota, sum(map(len, records)))
    store.make_room(sum(map(len, records)))
    files.make_folder(path.parent)
    with path.open("ab") as file:
        file.truncate(ends[-1] if ends else 0)  # a power cut may have left half a record
        file.writelines(records if ends else [packs.encode_record(Header(())), *records])
        file.flush()
        os.fsync(file.fileno())
    if received < total:
        return UploadStatus(pieces=received)
    with path.open("rb") as file:
        deque(packs.verify(packs.unpack(file, {}, job.size), job.digest, job.size), maxlen=0)
        if file.read(1):
            raise InvalidPackError("the upload has too many pieces")
    is_new = store.find_blob(job.digest) is None
    store.add_blob(job.digest, job.size, job.scope, path)
    if is_new and len(records) == total:  # so every piece of this request was verified
        _cache_delta(store, job)
    return UploadStatus(pieces=total, stored=True)


def _cache_delta(store: BlobStore, job: StorePieces) -> None:
    """Keep an uploaded delta, which is usually the one that the devices will ask for."""
    bases = packs.decode_record(packs.read_record(io.BytesIO(job.pack)), Header).bases
    if bases:
        with suppress(RequestError, StoreError, OSError):  # the hub can make it later
            store.make_room(len(job.pack))
            files.write(store.delta_path(job.digest, bases), job.pack)


def _whole_pieces(store: BlobStore, job: StorePieces) -> Iterator[bytes]:
    """Yield the records of the request's pieces, recompressed if they depend on a base."""
    pack = io.BytesIO(job.pack)
    header = packs.decode_record(packs.read_record(pack), Header)
    level = SMALL_BLOB_LEVEL if job.size <= SMALL_BLOB_BYTES else packs.STORAGE_LEVEL
    with pack_files.BlobReaders(store, job.scope) as readers:
        bases = [readers.open(each)[0] for each in header.bases]
        offsets = range(job.first_piece * PIECE_BYTES, job.size, PIECE_BYTES)
        for offset in offsets[:UPLOAD_PIECES_MAX]:
            if pack.tell() == len(job.pack):
                break
            piece = packs.decode_record(packs.read_record(pack), Piece)
            part = packs.decompress_piece(piece, bases, min(PIECE_BYTES, job.size - offset))
            frame = packs.compress(part, level) if piece.ranges else piece.frame
            yield packs.encode_record(Piece((), frame))
    if pack.read(1):
        raise InvalidPackError("the request has too many pieces")
