"""Sync markers, which record on the disk of a primary's volumes which sync that disk contains.

A marker is written before the standby may commit. So if a copy is ahead of the marker, the disk has
been restored from an older image.
"""

import hashlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

import msgspec
from msgspec import Struct

from edge import files
from node.replication.engine import reading
from node.replication.engine.jobs import MARKERS_FOLDER, CheckJob, JobResult
from node.replication.engine.operations import BLOCK_BYTES
from node.replication.engine.slot_file import SlotFile
from node.replication.lineage import Position


class Marker(Struct, frozen=True):
    """The contents of a marker file."""

    position: Position
    filled: frozenset[bytes]
    """The volumes that had more than folders. Their names are hashed, to fit in one block."""


def write_marker(store: Path, name: str, position: Position, filled: Iterable[str]) -> bool:
    """Write a marker durably. If that fails, remove it and return False.

    A device with a full disk must still send, but an outdated marker would be false evidence.
    """
    marker = Marker(position, frozenset(map(_hash_name, filled)))
    file = _marker_file(store, name)
    try:
        if marker != _read_marker(store, name):
            file.write(msgspec.msgpack.encode(marker))
    except OSError:
        if file.path.is_file():
            files.remove(file.path)
        return False
    return True


def check_volumes(store: Path, job: CheckJob) -> JobResult:
    """Compare the volumes with the previous marker, and prepare the next one."""
    previous = _read_marker(store, job.previous)
    filled = {name for name, folder in job.volumes.items() if _is_filled(folder)}
    expected = previous.filled if previous and job.is_boot else frozenset()
    emptied = sorted(e for e in job.volumes.keys() - filled if _hash_name(e) in expected)
    current = _read_marker(store, job.marker)
    base = current.position if current else Position()
    is_written = bool(job.marker) and write_marker(store, job.marker, base, [*filled, *emptied])
    return JobResult(
        sent=previous.position if previous else None,
        base=base if is_written else None,
        emptied=tuple(emptied),
    )


def _marker_file(store: Path, name: str) -> SlotFile:
    return SlotFile(store / MARKERS_FOLDER / name, BLOCK_BYTES)


def _read_marker(store: Path, name: str) -> Marker | None:
    try:
        content = _marker_file(store, name).read() if name else None
        return msgspec.msgpack.decode(content, type=Marker) if content else None
    except (OSError, msgspec.MsgspecError):
        return None


def _hash_name(volume: str) -> bytes:
    return hashlib.sha256(volume.encode()).digest()[:8]


def _is_filled(folder: str) -> bool:
    try:
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return False
    try:
        kinds = (reading.KINDS.get(stat.S_IFMT(e.st_mode)) for _, e in reading.walk(descriptor))
        return any(kind not in {None, "folder"} for kind in kinds)
    finally:
        os.close(descriptor)
