"""Reads the pack files in the blob store. It imports zstd, so the hub imports it lazily."""

import io
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import lru_cache
from pathlib import Path
from typing import BinaryIO

from edge.blobs import packs
from edge.blobs.image_index import is_digest
from edge.blobs.packs import PIECE_BYTES, Header, InvalidPackError, Piece, ReadRange
from hub.blobs.store import BlobStore

CHUNK_BYTES = 128 * 1024
CACHED_PIECES = 8  # the prefixes of consecutive pieces overlap


def record_ends(pack: BinaryIO) -> list[int]:
    """Return the end offset of the header and of each complete piece."""
    size = os.fstat(pack.fileno()).st_size
    ends = []
    offset = 0
    with suppress(InvalidPackError):
        while (offset := offset + packs.record_size(os.pread(pack.fileno(), 4, offset))) <= size:
            ends.append(offset)
    return ends


class BlobReaders(ExitStack):
    """Opens stored blobs for one job. They share one cache, so many bases need no more memory."""

    def __init__(self, store: BlobStore, scope: str = "") -> None:
        """Allow access to the blobs that a scope has uploaded; "" allows all."""
        super().__init__()
        self._store = store
        self._scope = scope
        self._read_piece = lru_cache(maxsize=CACHED_PIECES)(_read_piece)

    def open(self, digest: str) -> tuple[ReadRange, int]:
        """Return a function that reads a blob's uncompressed byte ranges, and the blob's size."""
        blob = self._store.find_blob(digest, self._scope) if is_digest(digest) else None
        if blob is None:
            raise InvalidPackError(f"the pack needs {digest[:71]!r}, which is missing")
        pack = self.enter_context(self._store.pack_path(digest).open("rb"))
        ends = record_ends(pack)
        size = blob.size
        if len(ends) != packs.piece_count(size) + 1:
            raise InvalidPackError(f"the stored pack of {digest} is damaged")

        def read(offset: int, length: int) -> bytes:
            end = min(offset + length, size)
            parts = []
            while offset < end:
                number, start = divmod(offset, PIECE_BYTES)
                piece_size = min(PIECE_BYTES, size - number * PIECE_BYTES)
                piece = self._read_piece(pack, ends[number], piece_size)
                parts.append(piece[start : start + end - offset])
                offset += len(parts[-1])
            return b"".join(parts)

        return read, size


def find_smallest(
    store: BlobStore, digest: str, has_base: Callable[[str], bool]
) -> tuple[int, Path]:
    """Return the size and file of a blob's smallest pack for a reader's bases."""
    whole = store.pack_path(digest)
    usable = [(whole.stat().st_size, whole)]
    for path in store.delta_paths(digest):
        with suppress(OSError, InvalidPackError), path.open("rb") as pack:
            if all(map(has_base, packs.decode_record(packs.read_record(pack), Header).bases)):
                usable.append((pack.seek(0, io.SEEK_END), path))
    return min(usable)


def resume_ranges(pack: BinaryIO, first_piece: int) -> tuple[range, ...]:
    """Return the byte ranges of the header and of the pieces from ``first_piece``."""
    ends = record_ends(pack) or [0]
    return range(ends[0]), range(ends[min(first_piece, len(ends) - 1)], ends[-1])


def read_ranges(pack: BinaryIO, ranges: tuple[range, ...]) -> Iterator[bytes]:
    """Yield the bytes of a file's ranges in chunks."""
    for part in ranges:
        for offset in part[::CHUNK_BYTES]:
            yield os.pread(pack.fileno(), min(CHUNK_BYTES, part.stop - offset), offset)


def _read_piece(pack: BinaryIO, offset: int, size: int) -> bytes:
    pack.seek(offset)
    return packs.decompress_piece(packs.decode_record(packs.read_record(pack), Piece), (), size)
