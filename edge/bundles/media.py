"""File access on removable media, which anyone may have prepared and may unplug at any time.

Symbolic links and special files are refused, and nothing needs a feature that FAT lacks.
"""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from edge.bundles.layout import BundleError
from edge.errors import StoreError

FILE_MODE = 0o644  # the content is encrypted, and is read by another user on another machine
_NO_LINK = os.O_NOFOLLOW | os.O_CLOEXEC


@contextmanager
def open_file(folder: Path, name: str) -> Iterator[BinaryIO]:
    """Open a regular file; raise `BundleError` if opening or reading it fails."""
    try:
        with _open_folder(folder) as parent:
            # Opening a FIFO would block, and opening a device file can have side effects.
            if not stat.S_ISREG(os.lstat(name, dir_fd=parent).st_mode):
                raise BundleError(f"cannot read {folder / name}: it is not a regular file")
            descriptor = os.open(name, os.O_RDONLY | os.O_NONBLOCK | _NO_LINK, dir_fd=parent)
        with os.fdopen(descriptor, "rb") as file:
            yield file
    except OSError as error:
        advice = "check that the drive is still plugged in, or export the bundle again"
        raise BundleError(f"cannot read {folder / name}: {error.strerror}; {advice}") from error


def read_file(folder: Path, name: str, size_max: int) -> bytes:
    """Return a regular file's content; raise `BundleError` above ``size_max`` bytes."""
    with open_file(folder, name) as file:
        size = os.fstat(file.fileno()).st_size
        if size > size_max:
            raise BundleError(f"cannot read {folder / name}: larger than {size_max} bytes")
        return file.read(size)


def list_folder(folder: Path) -> list[str]:
    """Return the sorted names in a folder; raise `BundleError` if it cannot be read."""
    try:
        return sorted(each.name for each in folder.iterdir())
    except OSError as error:
        advice = "check that the drive is mounted there"
        raise BundleError(f"cannot read {folder}: {error.strerror}; {advice}") from error


def replace_file(folder: Path, name: str, content: bytes) -> None:
    """Write a file under a temporary name, flush it to the drive, and rename it."""
    temporary = f"{name}.part"
    with writing(folder / name), _open_folder(folder) as parent:
        with suppress(FileNotFoundError):
            os.unlink(temporary, dir_fd=parent)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | _NO_LINK
        with os.fdopen(os.open(temporary, flags, FILE_MODE, dir_fd=parent), "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, name, src_dir_fd=parent, dst_dir_fd=parent)
        os.fsync(parent)


@contextmanager
def writing(path: Path) -> Iterator[None]:
    """Convert an `OSError` while writing ``path`` to a `StoreError` with advice."""
    try:
        yield
    except OSError as error:
        is_full = error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
        advice = "check that the drive is plugged in and writable"
        advice = "free space on the drive, or use a larger one" if is_full else advice
        raise StoreError(f"cannot write {path}: {error.strerror}; {advice}") from error


@contextmanager
def _open_folder(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | _NO_LINK)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
