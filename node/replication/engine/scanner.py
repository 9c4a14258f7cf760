"""One pass over a unit's volumes, which yields what has changed since the index was updated.

A large file that keeps changing may be compared by `QuickHashes`. Such a file gets no stamp, so it
is compared by its digests as soon as it has settled, or its containers have stopped.
"""

import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from edge.errors import StoreError, TemporaryError
from edge.util import syscalls
from node.replication.engine import index as copy_index
from node.replication.engine import operations, path_patterns, reading
from node.replication.engine.index import CopyIndex, IndexEntry
from node.replication.engine.operations import (
    CHUNK_BYTES,
    SET_ID_BITS,
    Attributes,
    Delete,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)
from node.replication.engine.quick_hashes import QuickHashes

SETTLE_NS = 1_000_000_000
"""An entry changed this recently is read again, as another change may leave its timestamp as is."""
CLOCK_REALTIME_COARSE = 5
"""The clock of file times, which advances only every few milliseconds."""
SETTLE_POLL_NS = 20_000_000
FILE_SYNCS_MAX = 256
"""A pass that reads more files syncs their file system once, instead of flushing it for each."""
SMALL_FILE_BYTES = CHUNK_BYTES // 16
"""A new file up to this size is read without looking for holes."""


class Settler:
    """Makes a scan wait until a recently changed file has been unchanged for a second.

    A sync ends by pausing the containers and reading every recently changed file again, so waiting
    first shortens that pause. Some files, such as a database's log, never stop changing. Each pass
    therefore reads up to ``allowed_bytes`` of such files without waiting.
    """

    def __init__(self, allowed_bytes: int, wait_ns: int) -> None:
        """``wait_ns`` limits the waiting for all files and passes together."""
        self._allowed_bytes = allowed_bytes
        self._remaining_ns = wait_ns

    @property
    def has_timed_out(self) -> bool:
        return self._remaining_ns <= 0

    def wait(self, descriptor: int, unsettled_bytes: int) -> os.stat_result:
        """Return a file's status after waiting; ``unsettled_bytes`` were read before it."""
        status = os.fstat(descriptor)
        if unsettled_bytes + status.st_size >= self._allowed_bytes:
            while not (_is_old(status) or self.has_timed_out):
                time.sleep(SETTLE_POLL_NS / 1e9)
                self._remaining_ns -= SETTLE_POLL_NS
                status = os.fstat(descriptor)
        return status


class PageCleaner:
    """Writes files' dirty pages, after which even a write through mmap changes a file's time."""

    def __init__(self) -> None:
        self._files = 0
        self._synced: dict[int, tuple[int, int]] = {}
        """File system → the wall clock and the monotonic clock just before it was synced."""

    def clean(self, descriptor: int, status: os.stat_result) -> None:
        """Sync a file, unless it has not changed since its whole file system was synced."""
        self._files += 1
        if self._files > FILE_SYNCS_MAX and status.st_dev not in self._synced:
            self._synced[status.st_dev] = (time.time_ns(), time.monotonic_ns())
            syscalls.syncfs(descriptor)
        if status.st_dev in self._synced:
            wall, monotonic = self._synced[status.st_dev]
            elapsed = time.monotonic_ns() - monotonic
            synced_at = min(wall, time.time_ns() - elapsed)  # the clock may have been set since
            if status.st_ctime_ns < synced_at - SETTLE_NS:
                return
        os.fdatasync(descriptor)


class ScanPass:
    """Compares volumes with an index, and updates the index to match what it yields."""

    def __init__(
        self,
        index: CopyIndex,
        check: Callable[[], None],
        *,
        is_frozen: bool = False,
        keeps_set_id: bool = False,
        settler: Settler | None = None,
    ) -> None:
        """``check`` may raise to end the pass. With ``is_frozen``, nothing may write meanwhile."""
        self._index = index
        self._check = check
        self._keeps_set_id = keeps_set_id
        self._frozen_at = _wait_for_next_tick() if is_frozen else None
        self._settler = settler
        self._cleaner = PageCleaner()
        self._quick_hashes: QuickHashes | None = None
        self._exclude: Sequence[str] = ()
        self._unsettled_bytes = 0
        self._tmpfs = _tmpfs_devices()
        self.read_files = self.read_bytes = self.changed_bytes = 0
        self.recurring_time = 0.0
        """Seconds for work that the next pass must repeat, even if nothing changes until then."""
        self.omitted: dict[str, str] = {}
        """What is not copied, such as "device files" → the path of one example."""

    def changes(
        self,
        volumes: Mapping[str, str],
        quick_hashes: QuickHashes | None = None,
        exclude: Sequence[str] = (),
    ) -> Iterator[Operation]:
        """Yield the operations that bring a copy up to date with the volumes.

        ``volumes`` maps each volume's name to its folder. With ``quick_hashes``, chunks whose fast
        64-bit hash is unchanged are skipped. A path that matches a pattern of ``exclude`` is
        treated as if it did not exist.
        """
        self._exclude = exclude
        self._quick_hashes = quick_hashes
        known = self._index.stamps(b"")
        for name, folder in sorted(volumes.items()):
            status = os.lstat(folder)
            if not stat.S_ISDIR(status.st_mode):
                raise StoreError(f"{folder} is not a folder")
            path = name.encode()
            known.pop(path, None)
            yield from self._entry(None, os.fsencode(folder), path, status, self._index.entry(path))
        yield from self._delete(known)

    def _folder(self, descriptor: int, path: bytes) -> Iterator[Operation]:
        resumed_at = time.monotonic()
        known = self._index.stamps(path)
        for name, status in reading.list_folder(descriptor, path):
            if self._exclude and path_patterns.is_excluded(path + b"/" + name, self._exclude):
                continue
            stamp = known.get(name)
            is_unchanged = stamp and stamp == _stamp(status) and status.st_dev not in self._tmpfs
            if is_unchanged and not stat.S_ISDIR(status.st_mode):
                del known[name]
            elif stat.S_IFMT(status.st_mode) in reading.KINDS:
                known.pop(name, None)
                self.recurring_time += time.monotonic() - resumed_at
                child = path + b"/" + name
                old = None if stamp is None else self._index.entry(child)
                yield from self._entry(descriptor, name, child, status, old)
                resumed_at = time.monotonic()
            elif not stat.S_ISSOCK(status.st_mode):  # a socket is useless without its process
                self.omitted["device files"] = reading.display(path + b"/" + name)
        self.recurring_time += time.monotonic() - resumed_at
        yield from self._delete(path + b"/" + name for name in known)

    def _delete(self, paths: Iterable[bytes]) -> Iterator[Operation]:
        for path in paths:
            self._index.delete(path)
            yield Delete(path)

    def _entry(
        self,
        parent: int | None,
        name: bytes,
        path: bytes,
        listed: os.stat_result,
        old: IndexEntry | None,
    ) -> Iterator[Operation]:
        self._check()
        with reading.open_entry(parent, name, listed) as opened:
            if opened is None:
                if old:
                    yield from self._delete([path])
                return
            descriptor, status, target = opened
            if self._settler and stat.S_ISREG(status.st_mode):
                status = self._settler.wait(descriptor, self._unsettled_bytes)
            is_settled = self._frozen_at is None and _is_old(status)
            shape = reading.shape_of(status, target)
            if is_settled and shape.size:
                self._cleaner.clean(descriptor, status)
            is_changed = False
            changes = self._contents(descriptor, path, shape, old, is_settled=is_settled)
            if old is None:
                yield from changes
            else:
                for operation in changes:
                    is_changed |= path in {operation.path, operation.path.rpartition(b"/")[0]}
                    yield operation
            attributes = self._attributes(descriptor, path, status)
            if self._frozen_at is not None:
                current = status if descriptor < 0 else os.fstat(descriptor)
                _require_unchanged(path, current, self._frozen_at)
        stamp = _stamp(status) if is_settled and shape.kind != "folder" else ""
        new = IndexEntry(copy_index.encode(shape), copy_index.encode(attributes), stamp)
        if is_changed or old is None or old.attributes != new.attributes:
            yield SetAttributes(path, attributes)
        if new != old:
            self._index.set_entry(path, new)
        self.read_files += shape.kind != "folder"
        self._unsettled_bytes += 0 if is_settled else shape.size

    def _attributes(self, descriptor: int, path: bytes, status: os.stat_result) -> Attributes:
        attributes, omitted = reading.read_attributes(descriptor, status)
        if omitted:
            self.omitted[omitted] = reading.display(path)
        if (
            stat.S_ISREG(status.st_mode)
            and attributes.mode & SET_ID_BITS
            and not self._keeps_set_id
        ):
            self.omitted["set-user-ID and set-group-ID bits"] = reading.display(path)
            return msgspec.structs.replace(attributes, mode=attributes.mode & ~SET_ID_BITS)
        return attributes

    def _contents(
        self,
        descriptor: int,
        path: bytes,
        shape: Shape,
        old: IndexEntry | None,
        *,
        is_settled: bool,
    ) -> Iterator[Operation]:
        if old is None or old.shape != copy_index.encode(shape):
            if old and shape.kind == "file" == msgspec.msgpack.decode(old.shape, type=Shape).kind:
                self._index.truncate(path, shape.size)
            elif old:
                yield from self._delete([path])
            yield Put(path, shape)
        if shape.kind == "folder":
            yield from self._folder(descriptor, path)
        elif old is None and is_settled and 0 < shape.size <= SMALL_FILE_BYTES:
            data = reading.read_chunk(descriptor, 0, shape.size)
            self.read_bytes += len(data)
            digests = operations.block_digests(data)
            self._index.set_digests(path, 0, digests)
            yield from self._writes(path, 0, data, b"", digests)
        elif shape.size:
            yield from self._blocks(descriptor, path, shape.size, is_settled=is_settled)

    def _blocks(
        self, descriptor: int, path: bytes, size: int, *, is_settled: bool
    ) -> Iterator[Write]:
        end = -(-size // CHUNK_BYTES)
        following = 0
        for chunk in (*reading.data_chunks(descriptor, size), end):
            punched = self._index.chunks(path, following, chunk) if following < chunk else ()
            for number in (*punched, chunk) if chunk < end else punched:
                yield from self._chunk(path, descriptor, number, size, is_settled=is_settled)
            following = chunk + 1

    def _chunk(
        self, path: bytes, descriptor: int, chunk: int, size: int, *, is_settled: bool
    ) -> Iterator[Write]:
        self._check()
        began_at = time.monotonic()
        data = reading.read_chunk(descriptor, chunk, size)
        self.read_bytes += len(data)
        hashes = self._quick_hashes if size >= CHUNK_BYTES else None
        quick_hash = operations.quick_hash(data) if hashes else None
        if not is_settled:
            can_skip = hashes and hashes.can_skip(path, chunk, quick_hash)
            self.recurring_time += time.monotonic() - began_at
            if can_skip:
                return
        old = self._index.digests(path, chunk)
        new = operations.block_digests(data)
        if old != new or (hashes and not self._index.has_quick_hash(path, chunk, quick_hash)):
            self._index.set_digests(path, chunk, new, quick_hash)
        if old != new:
            yield from self._writes(path, chunk, data, old, new)

    def _writes(self, path: bytes, chunk: int, data: bytes, old: bytes, new: bytes) -> list[Write]:
        """Return the parts of a chunk whose ``old`` and ``new`` digests differ."""
        writes = []
        for start, end in operations.changed_ranges(old, new):
            self.changed_bytes += end - start
            writes.append(Write(path, chunk * CHUNK_BYTES + start, data[start:end]))
        return writes


def _require_unchanged(path: bytes, status: os.stat_result, frozen_at: int) -> None:
    if frozen_at < status.st_ctime_ns <= time.time_ns():
        raise TemporaryError(f"another process wrote to {reading.display(path)} meanwhile")


def _wait_for_next_tick() -> int:
    """Wait until the clock that sets file timestamps has advanced; return the time of the call.

    Every later change to a file then has a timestamp after the returned time, in nanoseconds.
    """
    now = time.time_ns()
    while 0 <= now - time.clock_gettime_ns(CLOCK_REALTIME_COARSE) < SETTLE_NS:
        time.sleep(0.0005)
    return now


def _tmpfs_devices() -> set[int]:
    """Return the file systems in memory. There, a write through mmap may leave no new file time."""
    devices = set()
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        if line.partition(b" - ")[2].startswith((b"tmpfs ", b"ramfs ")):
            major, minor = line.split()[2].split(b":")
            devices.add(os.makedev(int(major), int(minor)))
    return devices


def _stamp(status: os.stat_result) -> str:
    return f"{status.st_ino} {status.st_size} {status.st_ctime_ns} {status.st_mtime_ns}"


def _is_old(status: os.stat_result) -> bool:
    """Return whether a file's last change is more than `SETTLE_NS` away from the present.

    Its next change is then sure to get a different timestamp. A timestamp in the future, as after a
    clock jump, counts too.
    """
    return abs(time.time_ns() - status.st_ctime_ns) > SETTLE_NS
