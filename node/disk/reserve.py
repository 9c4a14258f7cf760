"""Blocks and inodes that are set aside on a file system, and released when it is full.

Each part is a folder with empty files and one preallocated file. Preallocation writes no data, so
it does not wear flash.
"""

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path

from edge.util import files
from node.disk import rules
from node.disk.rules import DiskStats, Space

FOLDER = "tutti-reserve"
BLOCKS_FILE = "blocks"
REFILL_ROOM = 3
"""Parts that must fit before one is added, so that a released part is not taken back."""


class Reserve:
    """The reserve in one folder. Calls block, and raise `OSError`."""

    def __init__(self, parent: Path) -> None:
        self.parent = parent
        self._folder = parent / FOLDER

    def read_stats(self) -> DiskStats:
        disk = os.statvfs(self.parent)
        return DiskStats(
            total=Space(disk.f_blocks * disk.f_frsize, disk.f_files),
            available=Space(disk.f_bavail * disk.f_frsize, disk.f_favail),
            free=Space(disk.f_bfree * disk.f_frsize, disk.f_ffree),
        )

    def parts(self) -> list[Path]:
        """Return the complete parts."""
        allocated = self._folder.glob(f"*/{BLOCKS_FILE}")
        return sorted(each.parent for each in allocated if each.stat().st_size)

    def is_exhausted(self) -> bool:
        """Return whether even root is about to be refused its writes."""
        return not self._has_room(1 / 4)

    def refill(self) -> None:
        """Add the missing parts, as far as there is room."""
        total = self.read_stats().total
        complete = self.parts()
        part = rules.part_size(total)
        for number in range(rules.part_count(total)):
            folder = self._folder / str(number)
            if folder in complete:
                continue
            if not self._has_room(REFILL_ROOM):
                return
            folder.mkdir(files.PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
            for inode in range(part.inodes):
                os.close(os.open(f"{folder}/{inode}", os.O_CREAT, files.PRIVATE_MODE))
            _allocate(folder / BLOCKS_FILE, part.size)

    def release_part(self, keep: int = 0) -> bool:
        """Free one part if there are more than ``keep``; return whether there were."""
        parts = self.parts()
        if len(parts) <= keep:
            return False
        (parts[-1] / BLOCKS_FILE).unlink()
        shutil.rmtree(parts[-1])
        files.sync_folder(self._folder)  # ext4 reuses blocks only after a journal commit
        return True

    def _has_room(self, parts: float) -> bool:
        disk = self.read_stats()
        needed = rules.part_size(disk.total).times(parts)
        if disk.available.covers(needed):
            return True
        if not disk.free.covers(needed):
            return False
        # Only an attempt shows how many of the remaining blocks root may use.
        probe = self._folder / "probe"
        try:
            self._folder.mkdir(files.PRIVATE_FOLDER_MODE, exist_ok=True)
            _allocate(probe, needed.size)
        except OSError as error:
            return error.errno not in {errno.ENOSPC, errno.EDQUOT}
        finally:
            with suppress(OSError):
                probe.unlink()
        return True


def _allocate(path: Path, size: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, files.PRIVATE_MODE)
    try:
        os.posix_fallocate(descriptor, 0, size)
    except OSError:
        path.unlink()
        raise
    finally:
        os.close(descriptor)
