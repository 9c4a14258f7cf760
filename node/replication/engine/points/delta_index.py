"""Finds the old data that a restore point's delta must save before a sync overwrites it.

A delta saves each file entry and each block only once, before its first change. Whatever the delta
lacks therefore still has its old value in the base. So the restore point stays valid before, during
and after the sync.
"""

import os
import stat
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path

from node.replication.engine import index
from node.replication.engine.applier import open_folder
from node.replication.engine.operations import (
    BLOCK_BYTES,
    CHUNK_BYTES,
    Cut,
    Delete,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)
from node.replication.engine.points import trees
from node.replication.engine.points.delta_file import Record

BLOCKS_PER_CHUNK = CHUNK_BYTES // BLOCK_BYTES
SCHEMA = """
CREATE TABLE entries (path BLOB PRIMARY KEY, shared INTEGER) WITHOUT ROWID;
CREATE TABLE blocks (path BLOB, chunk INTEGER, saved BLOB, PRIMARY KEY (path, chunk)) WITHOUT ROWID;
"""
"""``shared`` is how many leading bytes of a file still depend on the base. For a folder it is 1 if
its entries do. ``saved`` has a bit for each block."""


class DeltaIndex:
    """A temporary database of the files and blocks that one restore point's delta has saved.

    Every record that a method yields counts as saved, so the caller must append it to the delta.
    """

    def __init__(self, folder: Path) -> None:
        self._db = index.open_scratch_database(folder, SCHEMA)

    def close(self) -> None:
        self._db.close()

    def missing_records(self, records: Iterable[Record]) -> Iterator[Record]:
        """Yield the entries that this delta must take from a newer delta, so the two can be merged.

        ``records`` are the newer delta's entries. Those for files and blocks that this delta has
        already saved are skipped, because the older state counts.
        """
        added = None
        for record in records:
            if isinstance(record, SetAttributes):
                if record.path == added:
                    yield record
            elif not self._is_reachable(record.path):
                continue
            elif isinstance(record, Write):
                yield from self._unsaved_blocks(record.path, record.offset, record.data)
            elif isinstance(record, Cut):
                yield from self._cut(record.path, record.size)
            elif self._shared(record.path) is None:
                self._add_entry(record.path, record.shape if isinstance(record, Put) else None)
                added = record.path
                yield record

    def old_values(self, base: Path, changes: Iterable[Operation]) -> Iterator[Record]:
        """Yield what some changes would destroy in ``base``, unless the delta has it already."""
        with open_folder(base) as root:
            for path, group in groupby(changes, key=lambda each: each.path):
                yield from self._descend(root, path.split(b"/"), 1, group)

    def _descend(
        self, parent: int, names: list[bytes], depth: int, changes: Iterable[Operation]
    ) -> Iterator[Record]:
        path = b"/".join(names[:depth])
        if self._shared(path) == 0:
            return
        with trees.open_child(parent, path) as entry:
            yield from self._save_entry(path, entry)
            if entry is None:
                return
            if depth == len(names):
                for change in changes:
                    yield from self._save_changed(entry, change)
            elif stat.S_ISDIR(entry.status.st_mode):
                yield from self._descend(entry.descriptor, names, depth + 1, changes)
            else:  # the applier replaces it with a folder
                yield from self._save_rest(entry, 0)

    def _save_changed(self, entry: trees.TreeEntry, change: Operation) -> Iterator[Record]:
        shape = entry.shape
        if isinstance(change, Write) and shape.kind == "file":
            yield from self._save_overwritten(entry, change)
        elif isinstance(change, Put) and change.shape.kind == shape.kind:
            if change.shape.size < shape.size:
                yield from self._save_rest(entry, change.shape.size)
        elif not isinstance(change, SetAttributes):
            yield from self._save_rest(entry, 0)

    def _save_entry(self, path: bytes, entry: trees.TreeEntry | None) -> Iterator[Record]:
        if self._shared(path) is not None:
            return
        self._add_entry(path, entry.shape if entry else None)
        if entry is None:
            yield Delete(path)
        else:
            yield Put(path, entry.shape)
            yield SetAttributes(path, entry.attributes)

    def _save_overwritten(self, entry: trees.TreeEntry, change: Write) -> Iterator[Write]:
        skipped = change.offset % BLOCK_BYTES
        end = skipped + len(change.data)
        old = os.pread(entry.descriptor, end + -end % BLOCK_BYTES, change.offset - skipped)
        new = old[:skipped] + change.data + old[end:]
        for write in trees.differing_blocks(entry.path, change.offset - skipped, old, new):
            yield from self._unsaved_blocks(entry.path, write.offset, write.data)

    def _save_rest(self, entry: trees.TreeEntry, size: int) -> Iterator[Record]:
        """Save a file from byte ``size`` on, or everything in a folder."""
        shared = self._shared(entry.path) or 0
        if size >= shared:
            return
        size -= size % BLOCK_BYTES
        for child in trees.children(entry):
            yield from self._save_entry(child.path, child)
            yield from self._save_rest(child, 0)
        for write in trees.file_contents(entry, size, shared):
            yield from self._unsaved_blocks(entry.path, write.offset, write.data)
        yield from self._cut(entry.path, size)

    def _unsaved_blocks(self, path: bytes, offset: int, data: bytes) -> Iterator[Write]:
        data = data[: max(0, (self._shared(path) or 0) - offset)]
        while data:
            chunk, start = divmod(offset, CHUNK_BYTES)
            part = data[: CHUNK_BYTES - start]
            was_saved = self._mark_saved(path, chunk, start // BLOCK_BYTES, len(part))
            yield from trees.select_blocks(path, offset, part, [not each for each in was_saved])
            data = data[len(part) :]
            offset += len(part)

    def _mark_saved(self, path: bytes, chunk: int, first: int, length: int) -> list[bool]:
        """Mark the blocks of ``length`` bytes, and return for each whether it was marked before."""
        query = "SELECT saved FROM blocks WHERE path = ? AND chunk = ?"
        row = self._db.execute(query, (path, chunk)).fetchone()
        old = int.from_bytes(row[0]) if row else 0
        count = -(-length // BLOCK_BYTES)
        new = old | ((1 << count) - 1) << first
        if new != old:
            values = (path, chunk, new.to_bytes(BLOCKS_PER_CHUNK // 8))
            self._db.execute("REPLACE INTO blocks VALUES (?, ?, ?)", values)
        return [bool(old >> block & 1) for block in range(first, first + count)]

    def _cut(self, path: bytes, size: int) -> Iterator[Cut]:
        if size < (self._shared(path) or 0):
            self._db.execute("REPLACE INTO entries VALUES (?, ?)", (path, size))
            yield Cut(path, size)

    def _add_entry(self, path: bytes, shape: Shape | None) -> None:
        shared = shape.size + (shape.kind == "folder") if shape else 0
        self._db.execute("INSERT INTO entries VALUES (?, ?)", (path, shared))

    def _is_reachable(self, path: bytes) -> bool:
        """Return whether a change to ``path`` in the base could still affect the restore point.

        It cannot once the delta has saved the whole parent folder. Folders further up need no
        check, because a folder stops depending on the base only after all its subfolders have.
        """
        folder = path.rpartition(b"/")[0]
        return not folder or bool(self._shared(folder))

    def _shared(self, path: bytes) -> int | None:
        row = self._db.execute("SELECT shared FROM entries WHERE path = ?", (path,)).fetchone()
        return int(row[0]) if row else None
