"""Writes downloaded files under temporary names, and renames them once they are on disk."""

import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Self

from edge.util import syscalls
from edge.util.units import MIB

FILES_MAX = 512
BYTES_MAX = 8 * MIB
TEMPORARY_MODE = 0o600
SINGLE_SYNCS_MAX = 32
"""With more files than this, syncing their whole file system is faster."""


class FileBatch:
    """Files that share one flush of the disk. If its block fails, the last files never appear."""

    def __init__(self) -> None:
        self._files: list[tuple[int, str, str]] = []
        """The descriptor, temporary name and target of each file."""
        self._size = 0
        # Each file stays open until it is synced, and macOS allows a process only 256.
        self._files_max = min(FILES_MAX, os.sysconf("SC_OPEN_MAX") // 2)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        try:
            if error is None:
                self.commit()
        finally:
            for _, name, _ in self._files:
                with suppress(OSError):  # it may have been renamed
                    Path(name).unlink()
            self._close_files()

    @contextmanager
    def create(self, path: str, mode: int) -> Iterator[Callable[[bytes], None]]:
        """Yield the write function of a file that appears at ``path`` with the next `commit`."""
        # `tempfile`, `Path` and file objects are slow, and this runs for each file.
        folder, separator, _ = path.rpartition("/")
        name = f"{folder}{separator}.tutti-cp-{os.urandom(8).hex()}"
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, TEMPORARY_MODE)
        self._files.append((descriptor, name, path))
        yield partial(self._write, descriptor)
        os.fchmod(descriptor, mode & 0o777)
        if len(self._files) >= self._files_max or self._size >= BYTES_MAX:
            self.commit()

    def copy(self, blocks: Iterable[bytes], path: str, mode: int) -> None:
        with self.create(path, mode) as write:
            for block in blocks:
                write(block)

    def commit(self) -> None:
        """Sync the files, and then rename them."""
        if sys.platform == "linux" and len(self._files) > SINGLE_SYNCS_MAX:
            file_systems = {os.fstat(each).st_dev: each for each, _, _ in self._files}
            for descriptor in file_systems.values():
                syscalls.syncfs(descriptor)
        else:
            for descriptor, _, _ in self._files:
                os.fsync(descriptor)
        for _, name, path in self._files:
            os.replace(name, path)  # noqa: PTH105 - `Path` is slow, and this runs for each file
        self._close_files()

    def _write(self, descriptor: int, content: bytes) -> None:
        self._size += len(content)
        while content:
            content = content[os.write(descriptor, content) :]

    def _close_files(self) -> None:
        self._size = 0
        while self._files:
            os.close(self._files.pop()[0])
