"""Keeps journald's current file mapped, so that it can still be read after the disk has failed.

Once ext4 has shut down, journalctl cannot start and no file can be opened. But journald goes on
writing through its own mapping, and that has the kernel's messages about the fault.
"""

import mmap
import os
from collections.abc import Sequence
from contextlib import suppress

from edge.util import files

JOURNAL_FOLDERS = ("/run/log/journal", "/var/log/journal")
"""journald removes its file from the first when it begins to use the second."""


class JournalMapping:
    """A read-only mapping of the system journal. It takes no memory until it is read."""

    def __init__(self, paths: Sequence[str] = ()) -> None:
        """Map the first of ``paths`` that exists; by default, this machine's journal."""
        machine = files.read_small_file_or_empty("/etc/machine-id").strip()
        self._paths = paths or [f"{each}/{machine}/system.journal" for each in JOURNAL_FOLDERS]
        self._inode_and_size = (0, 0)
        self.content: mmap.mmap | None = None
        self.refresh()

    def refresh(self) -> None:
        """Map the file again if it has grown or was rotated; on an error, keep the old mapping."""
        for path in self._paths:
            with suppress(OSError, ValueError):  # the second is for an empty file
                status = os.stat(path)  # noqa: PTH116 - an idle device does this all the time
                if (status.st_ino, status.st_size) != self._inode_and_size:
                    with open(path, "rb") as file:  # noqa: PTH123
                        self.content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
                    self._inode_and_size = (status.st_ino, status.st_size)
                return
