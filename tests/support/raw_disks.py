"""Looks at the disks of a lab's encrypted devices, and keeps such a device locked."""

import errno
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

import tomli

from edge.tools.lab.board import disk
from node.encryption import disk_key, folders
from node.settings import Settings
from tests.support.labs import Lab

DECISIONS_FILE = Path(__file__).parents[1] / "node" / "encryption" / "stored_data.toml"
CHUNK_BYTES = 16 * 1024 * 1024
OVERLAP_BYTES = 4096


def read_decisions() -> dict[str, dict[str, list[str]]]:
    return tomli.loads(DECISIONS_FILE.read_text())


def settings_of(lab: Lab, name: str) -> Settings:
    machine = lab.layout.machine(name)
    return Settings(state=machine.state, containers=machine.podman_storage_dir)


def power_off_for_good(lab: Lab, name: str) -> bytes:
    """Cut a device's power and damage its slots, so that nobody unlocks it; return its key."""
    settings = settings_of(lab, name)
    key = disk_key.read(settings)
    lab.lab("kill", name)
    for each in folders.SLOTS_FILES:
        (settings.state / each).write_bytes(bytes(100))
    assert not disk_key.is_unlocked(settings)
    return key


def find_on_raw_disk(lab: Lab, name: str, needles: Iterable[bytes]) -> set[bytes]:
    """Return the byte strings that a thief finds in a device's disk image."""
    machine = lab.layout.machine(name)
    disk.written_bytes(machine)  # flushes the file system
    wanted = set(needles)
    return {e for chunk in _read_sparse(disk.image_path(machine)) for e in wanted if e in chunk}


def _read_sparse(path: Path) -> Iterator[bytes]:
    """Yield the parts of a file that have data, in overlapping chunks."""
    with path.open("rb", buffering=0) as file:
        end = 0
        while True:
            try:
                start = file.seek(end, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    return
                raise
            end = file.seek(start, os.SEEK_HOLE)
            for offset in range(start, end, CHUNK_BYTES):
                size = min(CHUNK_BYTES + OVERLAP_BYTES, end - offset)
                yield os.pread(file.fileno(), size, offset)
