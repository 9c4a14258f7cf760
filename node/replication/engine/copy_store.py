"""A standby's copy of one unit, which is a complete snapshot before and after any power cut.

A sync is written to a journal, which is synced and then renamed. Only then is it applied. After a
power cut, a renamed journal is applied again and any other is dropped. The first sync needs no
journal, because the copy does not count until `SNAPSHOT_FILE` exists.
"""

import errno
import hashlib
import os
import shutil
import sqlite3
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from edge.errors import StoreError, WireError
from edge.util import decoding, files, xattrs
from edge.util.units import MIB
from node.device import checksum
from node.replication.engine import operations, reading
from node.replication.engine.applier import FOLDER_FLAGS, Applier, open_folder, sync_file_system
from node.replication.engine.jobs import DATA_FOLDER, REGROUPS_FOLDER
from node.replication.engine.operations import (
    BATCH_MAX_BYTES,
    BLOCK_BYTES,
    ListingItem,
    Operation,
    Put,
    SetAttributes,
)
from node.replication.model.models import Snapshot
from node.replication.model.problem_codes import INEXACT, NO_SPACE, CodedError

SNAPSHOT_FILE = "snapshot.json"
JOURNAL_FILE = "journal"
PARTIAL_JOURNAL_FILE = "journal.partial"
PROBE_FOLDER = "probe"
LENGTH_BYTES = 4
CHECKSUM_BYTES = 32
SNAPSHOT_PADDING = 256
"""Keeps the size of the snapshot file constant, so that overwriting it changes only its data."""
RESERVED_BYTES = 256 * MIB
"""The disk space that a copy always leaves free for the device's own workloads."""
RESERVED_INODES = 1000


class NoSpaceError(CodedError, StoreError):
    """Writing more would use the disk's reserve."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem, "no-space")


class Growth(NamedTuple):
    """The most by which some operations can enlarge a copy."""

    size: int = 0
    inodes: int = 0

    def plus(self, batch: list[Operation]) -> Growth:
        entries = sum(isinstance(each, Put) for each in batch)
        size = sum(map(operations.encoded_size, batch)) + entries * BLOCK_BYTES
        return Growth(self.size + size, self.inodes + entries)


class TreeChecksum(msgspec.Struct, frozen=True):
    """The checksum of a copy's files, which its snapshot file stores beside the `Snapshot`."""

    tree_checksum: int | None = None


class JournalWriter:
    """Writes the journal in which a standby stores a sync before applying it to its copy.

    The file has length-prefixed batches of changes, then the snapshot, then a checksum of both.
    """

    def __init__(self, path: Path) -> None:
        self._file = path.open("wb")
        self._checksum = hashlib.sha256()
        self._path = path
        self.growth = Growth()
        self.offsets: dict[bytes, list[int]] = {}
        """Volume → where the batches that change it begin."""

    def append_batch(self, encoded: bytes, batch: list[Operation]) -> None:
        for volume in {each.path.partition(b"/")[0] for each in batch}:
            self.offsets.setdefault(volume, []).append(self._file.tell())
        self.append(encoded)

    def read_changes(self, volume: bytes) -> Iterator[Operation]:
        self._file.flush()
        with self._path.open("rb") as file:
            for offset in self.offsets.get(volume, ()):
                file.seek(offset)
                batch = operations.decode_batch(_read_record(file), operations.OPERATIONS_DECODER)
                yield from (each for each in batch if each.path.partition(b"/")[0] == volume)

    def append(self, record: bytes) -> None:
        framed = len(record).to_bytes(LENGTH_BYTES) + record
        self._checksum.update(framed)
        self._file.write(framed)

    def finish(self, snapshot: Snapshot) -> None:
        """Complete the journal, and make it durable."""
        self.append(msgspec.json.encode(snapshot))
        self._file.write(self._checksum.digest())
        self._file.flush()
        os.fsync(self._file.fileno())
        self.close()

    def close(self) -> None:
        with suppress(OSError):  # on a full disk the buffer is dropped
            self._file.close()


class CopyStore:
    """The folder of one copy. Methods raise `OSError` or `StoreError`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data = folder / DATA_FOLDER
        self.regroup_plans = folder.parent / REGROUPS_FOLDER / folder.name
        self.snapshot: Snapshot | None = None
        """What the copy contains; None while it is incomplete."""
        self._journal: JournalWriter | None = None

    @property
    def has_pending_changes(self) -> bool:
        """Return whether changes were received that no snapshot includes yet."""
        return self.snapshot is None or self._journal is not None

    @property
    def pending_growth(self) -> Growth:
        return self._journal.growth if self._journal else Growth()

    @property
    def pending_volumes(self) -> Collection[bytes]:
        return self._journal.offsets.keys() if self._journal else ()

    def recover(self) -> None:
        """Finish or drop an interrupted sync, and read the snapshot."""
        self.drop_journal()
        self.snapshot = None
        files.remove_temporary_files(self.folder)
        if (self.folder / JOURNAL_FILE).exists():
            self._apply_journal()
        if stored := self._read_snapshot_file():
            snapshot, expected = stored
            is_damaged = expected not in {None, self.tree_checksum()}
            self.snapshot = replace(snapshot, is_damaged=is_damaged)
        else:
            self.set_snapshot(None)

    def seal(self) -> None:
        """Check that a backup was restored completely into this folder, and flush it to disk.

        Raise `StoreError` if the folder is not a complete, undamaged copy of volumes.
        """
        entries = [*self.folder.iterdir(), *self.data.glob("*")]
        if any(each.is_symlink() for each in entries) or self.is_interrupted():
            raise StoreError("cannot use the backup: it is not a copy of volumes")
        self.recover()
        if self.snapshot is None or self.snapshot.is_damaged:
            raise StoreError("cannot use the backup: some of its files are missing or changed")
        sync_file_system(self.data)

    def read_snapshot(self) -> Snapshot | None:
        """Return the stored snapshot, without changing anything or looking for damage."""
        stored = self._read_snapshot_file()
        return stored[0] if stored else None

    def has_changed_files(self) -> bool:
        """Return whether files were added, removed or written to after the last sync."""
        stored = self._read_snapshot_file()
        return stored is None or stored[1] not in {None, self.tree_checksum()}

    def is_interrupted(self) -> bool:
        """Return whether a sync or a regrouping must be finished before the copy can be read."""
        if (self.folder / JOURNAL_FILE).exists():
            return True
        return any(self.regroup_plans.glob("[!.]*")) and self.read_snapshot() is None

    def pending_changes(self, volume: bytes) -> Iterator[Operation]:
        """Yield what the next commit changes in one volume of a complete copy."""
        if self._journal is not None:
            yield from self._journal.read_changes(volume)

    def mark(self, snapshot: Snapshot | None) -> None:
        """Record what the folder contains before or after volumes are moved into or out of it."""
        self.recover()  # a journal must never be applied to other data
        files.make_folder(self.data)
        if snapshot is not None:
            sync_file_system(self.data)  # the stopped containers may not have synced
        self.set_snapshot(snapshot)

    def listing(self) -> Iterator[ListingItem]:
        """Yield the copy's entries and block digests."""
        files.make_folder(self.data)
        with open_folder(self.data) as descriptor:
            yield from reading.list_copy(descriptor)

    def fingerprint(self) -> int | None:
        """Return the `reading.fingerprint` of the copy, or None if its folder is gone."""
        try:
            descriptor = os.open(self.data, FOLDER_FLAGS)
        except FileNotFoundError:
            return None
        try:
            return reading.fingerprint(descriptor) + (self.folder / SNAPSHOT_FILE).exists()
        finally:
            os.close(descriptor)

    def receive(self, encoded: bytes, batch: list[Operation]) -> None:
        """Store a batch of changes, given both as received and decoded."""
        growth = self.pending_growth.plus(batch)
        require_space(self.folder, growth)
        if self.snapshot is None:
            with Applier(self.data) as applier:
                applier.apply(batch)
            return
        self._journal = self._journal or JournalWriter(self.folder / PARTIAL_JOURNAL_FILE)
        self._journal.append_batch(encoded, batch)
        self._journal.growth = growth

    def require_xattr_support(self, batch: list[Operation]) -> None:
        """Raise `StoreError` unless the file system accepts each entry's extended attributes."""
        probe = self.folder / PROBE_FOLDER
        for change in batch:
            if isinstance(change, SetAttributes) and change.attributes.extended:
                probe.mkdir(exist_ok=True)
                if not xattrs.write(bytes(probe), change.attributes.extended):
                    name = reading.display(change.path)
                    problem = f"its file system refuses the attributes or hard links of {name}"
                    raise StoreError(f"{INEXACT}: {problem}")

    def flush(self) -> None:
        """Write an incomplete copy to disk now, so that its commit is quick."""
        if self.snapshot is None:
            sync_file_system(self.data)

    def commit(self, snapshot: Snapshot) -> None:
        """Make the received changes part of the copy, all or none."""
        if self._journal is None:
            self.flush()
            self.set_snapshot(snapshot)
            return
        self._journal.finish(snapshot)
        self._journal = None
        (self.folder / PARTIAL_JOURNAL_FILE).rename(self.folder / JOURNAL_FILE)
        if problem := self._apply_journal():
            raise StoreError(f"cannot apply the journal: {problem}; the copy is made again")

    def set_snapshot(self, snapshot: Snapshot | None, tree_checksum: int | None = None) -> None:
        """Record what the copy contains, or with None that it is incomplete."""
        self.snapshot = None
        if snapshot is None:
            files.remove(self.folder / SNAPSHOT_FILE)
        else:
            content = self._encode_snapshot(snapshot, tree_checksum)
            checksum.write(self.folder / SNAPSHOT_FILE, content)
        self.snapshot = snapshot

    def drop_journal(self) -> None:
        """Discard the changes that were received but not committed."""
        if self._journal is not None:
            self._journal.close()
            self._journal = None
        (self.folder / PARTIAL_JOURNAL_FILE).unlink(missing_ok=True)

    def delete(self) -> None:
        """Delete the copy. It is marked incomplete before its first file is removed."""
        self.drop_journal()
        if self.folder.exists():
            files.remove(self.folder / JOURNAL_FILE)
            self.set_snapshot(None)
            shutil.rmtree(self.folder)

    def tree_checksum(self, volumes: Collection[bytes] | None = None) -> int:
        """Return the `reading.tree_checksum` of the copy, or of some of its volumes."""
        with open_folder(self.data) as descriptor:
            return reading.tree_checksum(descriptor, volumes)

    def _read_snapshot_file(self) -> tuple[Snapshot, int | None] | None:
        with suppress(StoreError, *decoding.DECODE_ERRORS):  # the copy then counts as incomplete
            content = checksum.read_and_verify(self.folder / SNAPSHOT_FILE, at_most=MIB)
            if content and self.data.is_dir():
                snapshot = msgspec.json.decode(content, type=Snapshot)
                if all((self.data / each.name).is_dir() for each in snapshot.volumes):
                    return snapshot, msgspec.json.decode(content, type=TreeChecksum).tree_checksum
        return None

    def _encode_snapshot(self, snapshot: Snapshot, tree_checksum: int | None = None) -> bytes:
        if tree_checksum is None:
            tree_checksum = self.tree_checksum()
        return msgspec.json.encode(asdict(snapshot) | asdict(TreeChecksum(tree_checksum)))

    def _apply_journal(self) -> str:
        """Apply the complete journal, or return why that failed and the copy is now incomplete."""
        self.snapshot = None
        snapshot = None
        problem = ""
        files.sync_folder(self.folder)
        with (self.folder / JOURNAL_FILE).open("rb") as file:
            try:
                snapshot = _replay(file, self.data)
            except OSError as error:
                if is_out_of_space(error):
                    raise  # it is applied when there is space again
                problem = error.strerror or str(error)
            except (WireError, *decoding.DECODE_ERRORS):
                problem = "it is damaged"
        if snapshot is not None and (self.folder / SNAPSHOT_FILE).exists():
            self._overwrite_snapshot(snapshot)
        else:
            self.set_snapshot(snapshot)
        # If a power cut undoes this unlink, the journal is only applied again. That is safe,
        # because the next change to the copy syncs the folder first.
        (self.folder / JOURNAL_FILE).unlink()
        return problem

    def _overwrite_snapshot(self, snapshot: Snapshot) -> None:
        """Write in place, which the journal makes safe. A rename would cost 80 KiB more on ext4."""
        content = self._encode_snapshot(snapshot)
        content += b" " * (-len(content) % SNAPSHOT_PADDING)
        digest = hashlib.sha256(content).hexdigest().encode()
        with (self.folder / SNAPSHOT_FILE).open("r+b") as file:
            file.write(content + checksum.TRAILER_PREFIX + digest + checksum.TRAILER_SUFFIX)
            file.flush()
            if os.fstat(file.fileno()).st_size > file.tell():
                file.truncate()
            os.fdatasync(file.fileno())
        self.snapshot = snapshot


def require_space(folder: Path, growth: Growth) -> None:
    """Raise `NoSpaceError` unless a copy can grow and still leave the reserves free."""
    disk = os.statvfs(folder)
    if disk.f_files and disk.f_favail < growth.inodes + RESERVED_INODES:  # Btrfs has no limit
        raise NoSpaceError(f"{NO_SPACE}: only {disk.f_favail} inodes are free")
    if (free := disk.f_bavail * disk.f_frsize) < growth.size + RESERVED_BYTES:
        reserved = f"a copy leaves {RESERVED_BYTES // MIB} MiB free"
        raise NoSpaceError(f"{NO_SPACE}: {free // MIB} MiB are free, and {reserved}")


def has_space(folder: Path, growth: Growth) -> bool:
    try:
        require_space(folder, growth)
    except NoSpaceError:
        return False
    return True


def is_out_of_space(error: Exception) -> bool:
    if isinstance(error, sqlite3.OperationalError):
        return error.sqlite_errorcode == sqlite3.SQLITE_FULL
    if isinstance(error, OSError):
        return error.errno in {errno.ENOSPC, errno.EDQUOT}
    return isinstance(error, NoSpaceError)


def _replay(file: BinaryIO, folder: Path) -> Snapshot:
    """Verify a journal, apply it durably, and return its snapshot."""
    digest = hashlib.sha256()
    count = 0
    for record in _records(file):
        digest.update(len(record).to_bytes(LENGTH_BYTES) + record)
        count += 1
    if file.read() != digest.digest() or not count:
        raise WireError("the journal's checksum is wrong")
    records = _records(file)
    with Applier(folder) as applier:
        for _ in range(count - 1):
            applier.apply(operations.decode_batch(next(records), operations.OPERATIONS_DECODER))
        applier.sync()
    return msgspec.json.decode(next(records), type=Snapshot)


def _records(file: BinaryIO) -> Iterator[bytes]:
    end = file.seek(0, os.SEEK_END) - CHECKSUM_BYTES
    file.seek(0)
    while file.tell() < end:
        yield _read_record(file)


def _read_record(file: BinaryIO) -> bytes:
    length = int.from_bytes(file.read(LENGTH_BYTES))
    if length > BATCH_MAX_BYTES:
        raise WireError("a record of the journal is too long")
    return file.read(length)
