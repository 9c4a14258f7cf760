"""The sender's record of what a copy contains, so that a sync reads only the changed files.

It is a scratch SQLite database, which keeps memory use independent of the volume's size. It is
never synced to disk: after any failure or restart, the receiver lists its copy again.
"""

import os
import shutil
import sqlite3
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from edge.util.units import MIB
from node.replication.engine.operations import (
    BLOCK_BYTES,
    CHUNK_BYTES,
    DIGEST_BYTES,
    Attributes,
    Digests,
    ListingItem,
    Put,
    Shape,
)

MIN_FREE_BYTES = 128 * MIB
"""With less free disk space the index stays in memory, so that a full device can be drained."""
PENDING_ROWS_MAX = 128
"""Rows are inserted this many at a time, which is several times as fast as one by one."""
PRAGMAS = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA cache_size = -512;
PRAGMA locking_mode = EXCLUSIVE;
"""
SCHEMA = """
CREATE TABLE entries (
    folder BLOB, name BLOB, shape BLOB, attributes BLOB, stamp TEXT, PRIMARY KEY (folder, name)
) WITHOUT ROWID;
CREATE TABLE chunks (
    path BLOB, chunk INTEGER, quick_hash INTEGER, digests BLOB, PRIMARY KEY (path, chunk)
);
"""


class IndexEntry(msgspec.Struct, frozen=True):
    """A folder entry as the copy has it; shape and attributes are encoded."""

    shape: bytes
    attributes: bytes
    stamp: str
    """The original's inode and times when it was read; "" if it must be read again."""


class CopyIndex:
    """The entries and block digests of one copy. Methods raise `sqlite3.Error`."""

    def __init__(self, folder: Path) -> None:
        self._connection = open_scratch_database(folder, SCHEMA)
        self._pending_entries: list[tuple[bytes, bytes, bytes, bytes, str]] = []
        self._pending_chunks: list[tuple[bytes, int, int | None, bytes]] = []

    def close(self) -> None:
        self._connection.close()

    @property
    def _db(self) -> sqlite3.Connection:
        """Return the connection, after inserting the rows that were queued for a batch."""
        self._insert_pending()
        return self._connection

    def _insert_pending(self) -> None:
        if entries := self._pending_entries:
            self._connection.executemany("REPLACE INTO entries VALUES (?, ?, ?, ?, ?)", entries)
            entries.clear()
        if chunks := self._pending_chunks:
            self._connection.executemany("REPLACE INTO chunks VALUES (?, ?, ?, ?)", chunks)
            chunks.clear()

    def stamps(self, folder: bytes) -> dict[bytes, str]:
        """Return the stamps of a folder's entries by name. Unchanged entries need nothing else."""
        return dict(self._db.execute("SELECT name, stamp FROM entries WHERE folder = ?", (folder,)))

    def entry(self, path: bytes) -> IndexEntry | None:
        folder, _, name = path.rpartition(b"/")
        query = "SELECT shape, attributes, stamp FROM entries WHERE folder = ? AND name = ?"
        row = self._db.execute(query, (folder, name)).fetchone()
        return IndexEntry(*row) if row else None

    def file_names(self, path: bytes) -> Iterator[bytes]:
        """Yield the names of the regular files anywhere below a folder."""
        query = "SELECT name, shape FROM entries WHERE folder = ? OR (folder >= ? AND folder < ?)"
        for name, shape in self._db.execute(query, (path, path + b"/", path + b"0")):
            if msgspec.msgpack.decode(shape, type=Shape).kind == "file":
                yield name

    def size(self) -> int:
        """Return the bytes that the index takes."""
        query = "SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()"
        return int(self._db.execute(query).fetchone()[0])

    def sorted_entries(self) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Yield the path, encoded `Shape` and encoded `Attributes` of each file and folder."""
        query = "SELECT folder, name, shape, attributes FROM entries ORDER BY folder, name"
        for folder, name, shape, attributes in self._db.execute(query):
            yield folder + b"/" + name, shape, attributes

    def sorted_chunks(self) -> Iterator[tuple[bytes, int, bytes]]:
        """Return the file path, number and block digests of each 1 MiB chunk, in sorted order."""
        return self._db.execute("SELECT path, chunk, digests FROM chunks ORDER BY path, chunk")

    def set_entry(self, path: bytes, entry: IndexEntry) -> None:
        folder, _, name = path.rpartition(b"/")
        self._pending_entries.append((folder, name, entry.shape, entry.attributes, entry.stamp))
        if len(self._pending_entries) >= PENDING_ROWS_MAX:
            self._insert_pending()

    def delete(self, path: bytes) -> None:
        """Forget an entry and everything below it."""
        folder, _, name = path.rpartition(b"/")
        below = (path, path + b"/", path + b"0")  # "0" is the byte after "/"
        execute = self._db.execute
        execute("DELETE FROM entries WHERE folder = ? AND name = ?", (folder, name))
        execute("DELETE FROM entries WHERE folder = ? OR (folder >= ? AND folder < ?)", below)
        execute("DELETE FROM chunks WHERE path = ? OR (path >= ? AND path < ?)", below)

    def digests(self, path: bytes, chunk: int) -> bytes:
        """Return the block digests of a chunk; b"" for a hole."""
        query = "SELECT digests FROM chunks WHERE path = ? AND chunk = ?"
        row = self._db.execute(query, (path, chunk)).fetchone()
        return bytes(row[0]) if row else b""

    def set_digests(
        self, path: bytes, chunk: int, digests: bytes, quick_hash: int | None = None
    ) -> None:
        self._pending_chunks.append((path, chunk, quick_hash, digests))
        if len(self._pending_chunks) >= PENDING_ROWS_MAX:
            self._insert_pending()

    def has_quick_hash(self, path: bytes, chunk: int, quick_hash: int | None) -> bool:
        """Return whether a chunk's digests are from data with this `operations.quick_hash`."""
        query = "SELECT 1 FROM chunks WHERE path = ? AND chunk = ? AND quick_hash = ?"
        return self._db.execute(query, (path, chunk, quick_hash)).fetchone() is not None

    def chunks(self, path: bytes, start: int, end: int) -> Iterator[int]:
        """Yield the numbers of a file's stored chunks in a range."""
        query = "SELECT min(chunk) FROM chunks WHERE path = ? AND chunk >= ? AND chunk < ?"
        while (chunk := self._db.execute(query, (path, start, end)).fetchone()[0]) is not None:
            yield chunk
            start = chunk + 1

    def truncate(self, path: bytes, size: int) -> None:
        """Forget a file's blocks beyond its new size."""
        chunk, rest = divmod(size, CHUNK_BYTES)
        kept = self.digests(path, chunk)[: -(-rest // BLOCK_BYTES) * DIGEST_BYTES]
        self._db.execute("DELETE FROM chunks WHERE path = ? AND chunk >= ?", (path, chunk))
        if kept:
            self.set_digests(path, chunk, kept)

    def add_listing(self, items: Iterable[ListingItem]) -> None:
        """Record a part of the receiver's listing of its copy."""
        for item in items:
            if isinstance(item, Digests):
                self.set_digests(item.path, item.chunk, item.digests)
            elif isinstance(item, Put):
                self.set_entry(item.path, IndexEntry(encode(item.shape), b"", ""))
            else:
                folder, _, name = item.path.rpartition(b"/")
                update = "UPDATE entries SET attributes = ? WHERE folder = ? AND name = ?"
                self._db.execute(update, (encode(item.attributes), folder, name))


def open_scratch_database(folder: Path, schema: str) -> sqlite3.Connection:
    """Create an empty database, in a file of ``folder`` that is deleted at once."""
    has_room = folder.is_dir() and shutil.disk_usage(folder).free >= MIN_FREE_BYTES
    path = folder / f"index-{os.urandom(8).hex()}"
    database = sqlite3.connect(path if has_room else ":memory:", check_same_thread=False)
    try:
        database.executescript(PRAGMAS + schema)
    finally:
        path.unlink(missing_ok=True)
    return database


def encode(value: Shape | Attributes) -> bytes:
    """Encode a value for an `IndexEntry`."""
    if isinstance(value, Attributes) and not value.extended:
        return msgspec.msgpack.encode(value.basic)
    return msgspec.msgpack.encode(value)
