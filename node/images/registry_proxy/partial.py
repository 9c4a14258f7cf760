"""Partial downloads of slow layers, kept so that a pull resumes after a restart.

Each chunk is a file that starts with its own digest, so no fsync is needed: a chunk
torn by a power cut is detected and downloaded again. Fast downloads are not saved, and
losing these files is harmless.
"""

import hashlib
import os
import re
import shutil
from collections.abc import Container
from contextlib import suppress
from pathlib import Path

PARTIAL_LAYERS_DIR = "layers"
"""The folder, within the state folder, with a subfolder for each incomplete image."""
CHUNK_BYTES = 256 * 1024
"""Bytes per saved chunk: about a minute's download on the slowest uplink."""
SHA256_DIGEST_BYTES = 32  # bytes of a SHA-256
DIGEST_PATTERN = re.compile("sha256:[0-9a-f]{64}")
"""Validates a layer digest, which is untrusted and becomes a file name."""
ChunkIndex = dict[int, int]
"""Maps the offset of each saved chunk of an image layer to the chunk's length."""


class PartialDownload:
    """The chunks of one image's layers that are saved on disk, to resume its pull.

    Only one thread may use a given layer.
    """

    def __init__(self, folder: Path | None) -> None:
        """Index the saved chunks; without a folder, nothing is saved."""
        self._folder = folder
        self._known = _index(folder) if folder else {}
        self._buffers: dict[str, tuple[int, bytearray]] = {}

    def has_chunks_of_layer(self, digest: str) -> bool:
        """Return whether any chunk of a layer is saved."""
        return bool(self._known.get(digest))

    def has_byte_at_offset(self, digest: str, at: int) -> bool:
        """Return whether a saved chunk contains a layer's byte at offset ``at``."""
        return self._chunk_start(digest, at) is not None

    def read(self, digest: str, at: int) -> bytes:
        """Return a layer's saved bytes from offset ``at`` to the chunk's end, or b""."""
        begin = self._chunk_start(digest, at)
        if begin is None or self._folder is None:
            return b""
        try:
            content = _path(self._folder, digest, begin).read_bytes()
        except OSError:
            content = b""
        chunk = content[SHA256_DIGEST_BYTES:]
        if hashlib.sha256(chunk).digest() != content[:SHA256_DIGEST_BYTES]:
            del self._known[digest][begin]
            return b""
        return chunk[at - begin :]

    def buffer_received_data(self, digest: str, at: int, part: bytes) -> None:
        """Buffer data received at offset ``at``, and save each full chunk."""
        begin, chunk = self._buffers.get(digest, (at, bytearray()))
        if at != begin + len(chunk):
            begin = at
            chunk = bytearray()
        chunk += part
        if len(chunk) >= CHUNK_BYTES:
            self._write(digest, begin, chunk)
            begin = at + len(part)
            chunk = bytearray()
        self._buffers[digest] = (begin, chunk)

    def delete_chunks(self, digest: str = "") -> None:
        """Delete the chunks of one layer, or of all layers."""
        for each in (digest,) if digest else tuple(self._known):
            for begin in self._known.pop(each, {}):
                if self._folder is not None:
                    with suppress(OSError):
                        _path(self._folder, each, begin).unlink()

    def _chunk_start(self, digest: str, at: int) -> int | None:
        """Return the offset of the chunk that contains a byte, or None."""
        chunks = self._known.get(digest, {}).items()
        return next((begin for begin, size in chunks if begin <= at < begin + size), None)

    def _write(self, digest: str, begin: int, chunk: bytearray) -> None:
        if self._folder is None or not DIGEST_PATTERN.fullmatch(digest):
            return
        path = _path(self._folder, digest, begin)
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.write_bytes(hashlib.sha256(chunk).digest() + chunk)
        except OSError:  # a full disk: the pull matters more than this cache
            with suppress(OSError):
                path.unlink()
            return
        self._known.setdefault(digest, {})[begin] = len(chunk)


def prune_partial_downloads(folder: Path, needed: Container[str]) -> None:
    """Delete the partial downloads of all images whose ID is not in ``needed``."""
    with suppress(OSError):
        for path in (folder / PARTIAL_LAYERS_DIR).iterdir():
            if f"sha256:{path.name}" not in needed:
                shutil.rmtree(path, ignore_errors=True)


def delete_download(folder: Path, image: str) -> None:
    """Delete the partial download of an image ID."""
    shutil.rmtree(download_folder(folder, image), ignore_errors=True)


def download_folder(folder: Path, image: str) -> Path:
    """Return the folder for the partial download of an image ID."""
    return folder / PARTIAL_LAYERS_DIR / image.removeprefix("sha256:")


def _path(folder: Path, digest: str, begin: int) -> Path:
    return folder / f"{digest.removeprefix('sha256:')}-{begin}"


def _index(folder: Path) -> dict[str, ChunkIndex]:
    chunks: dict[str, ChunkIndex] = {}
    with suppress(OSError):
        for entry in os.scandir(folder):
            digest, _, begin = entry.name.rpartition("-")
            if begin.isdecimal():
                size = max(0, entry.stat().st_size - SHA256_DIGEST_BYTES)
                chunks.setdefault(f"sha256:{digest}", {})[int(begin)] = size
    return chunks
