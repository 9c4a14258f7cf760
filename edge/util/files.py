"""Atomic file writes: a power cut leaves the old content or the new, never a mix.

A write creates a temporary file in the same folder, fsyncs it, renames it and fsyncs
the folder. Measured on a real ext4 image, a rename without fsync comes back as an empty
file. A newly created folder is fsynced into its parent, or the file would be lost with
it. `remove_temporary_files` deletes the temporary files that a power cut leaves.
"""

import errno
import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from edge.errors import StoreError

PRIVATE_MODE = 0o600
PRIVATE_FOLDER_MODE = 0o700
TEMPORARY_NAME_BYTES = 6  # keeps the temporary names of concurrent writers apart
READ_CHUNK_BYTES = 16 * 1024  # most files in /proc and /sys fit in one read
TEMPORARY_SUFFIX = ".part"
"""The suffix of temporary files; no other file may use it."""
NO_SPACE_ERRORS = (errno.ENOSPC, errno.EDQUOT)
WRITE_ADVICE = {
    **dict.fromkeys(NO_SPACE_ERRORS, "free space, then try again"),
    errno.EROFS: "check the kernel log for disk errors, and how the disk is mounted",
    errno.EIO: "the disk may be failing, so check the kernel log",
}
FORMAT_MAX = 16  # bytes
FORMAT_FILE = "format"
"""The file that holds a state folder's format version.

A folder without that file has version 1.
"""


def write(
    path: Path, content: bytes, *, mode: int = PRIVATE_MODE, may_be_fat: bool = False
) -> None:
    """Atomically replace a file, with fsync; raise `StoreError` on failure."""
    try:
        make_folder(path.parent)
        _replace(path, content, mode, _rename_on_fat if may_be_fat else Path.replace)
    except OSError as error:
        raise StoreError(f"cannot write {path}: {describe_write_error(error)}") from error


def describe_write_error(error: OSError) -> str:
    """Return why a write failed, with the remedy if the error suggests one."""
    advice = WRITE_ADVICE.get(error.errno or 0)
    return f"{error.strerror}; {advice}" if advice else str(error.strerror)


def overwrite(path: Path, content: bytes) -> None:
    """Overwrite the start of a file, with fsync; raise `StoreError` on failure.

    This needs no free block, but is atomic only within one sector.
    """
    try:
        with path.open("r+b") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise StoreError(f"cannot write {path}: {error.strerror}") from error


def write_without_fsync(path: str, content: bytes) -> None:
    """Atomically replace a file on a tmpfs, without fsync; raise `StoreError`.

    This takes a seventh of the time of `write`, and is meant for files that a single
    process rewrites every few seconds.
    """
    temporary = f"{path}{TEMPORARY_SUFFIX}"
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    try:
        descriptor = os.open(temporary, flags, PRIVATE_MODE)
        try:
            if os.write(descriptor, content) < len(content):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        finally:
            os.close(descriptor)
        os.replace(temporary, path)  # noqa: PTH105 - a `Path` takes as long as the rest
    except OSError as error:
        raise StoreError(f"cannot write {path}: {error.strerror}") from error


@contextmanager
def replacing(path: Path, temporary: Path) -> Iterator[Path]:
    """Yield ``temporary``; if the block succeeds, sync that file and rename it to ``path``."""
    try:
        yield temporary
        sync_file(temporary)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)


def write_at(descriptor: int, content: bytes, offset: int) -> None:
    """Write all of ``content`` at an offset; one `os.pwrite` may write only a part."""
    done = 0
    while done < len(content):
        done += os.pwrite(descriptor, content[done:], offset + done)


def create(path: Path, content: bytes) -> None:
    """Create a file that only its owner can read, with fsync; raise `StoreError` if it exists."""
    try:
        _replace(path, content, PRIVATE_MODE, rename_no_replace)
    except FileExistsError as error:
        problem = f"cannot write {path}: it already exists"
        raise StoreError(f"{problem}; remove it, or choose another name") from error
    except OSError as error:
        advice = "choose another location" + (
            ", or free space" if error.errno in NO_SPACE_ERRORS else ""
        )
        raise StoreError(f"cannot write {path}: {error.strerror}; {advice}") from error


def read(path: Path, *, at_most: int) -> bytes | None:
    """Return a file's content, or None if missing; fail above ``at_most`` bytes."""
    try:
        with path.open("rb") as file:
            content = file.read(at_most + 1)
    except FileNotFoundError:
        return None
    except PermissionError as error:
        problem = f"cannot read {path}: {error.strerror}"
        raise StoreError(f"{problem}; run this with sudo, or as its owner") from error
    except OSError as error:
        raise StoreError(f"cannot read {path}: {error.strerror}") from error
    if len(content) > at_most:
        raise StoreError(f"cannot read {path}: larger than {at_most} bytes")
    return content


def read_small_file_or_empty(path: str) -> str:
    """Read a small file in /proc, /sys or a tmpfs; return "" on any error.

    This takes a third of the time of `Path.read_text`; devices poll dozens of files.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    content = b""
    try:
        while chunk := os.read(descriptor, READ_CHUNK_BYTES):
            content += chunk
    except OSError:  # the file belonged to a process that has exited
        return ""
    finally:
        os.close(descriptor)
    return content.decode(errors="replace")


def check_state_format_version(folder: Path, supported: int, program: str) -> None:
    """Raise `StoreError` if a state folder's format version is newer than ``supported``.

    A release that changes the format first writes the new number to the folder.
    """
    if (stored := read_state_format_version(folder)) > supported:
        raise newer_state_format_error(folder, str(stored), supported, program)


def read_state_format_version(folder: Path) -> int:
    """Return a state folder's format version, which is 1 if the file is missing or damaged."""
    stored = (read(folder / FORMAT_FILE, at_most=FORMAT_MAX) or b"").strip()
    return int(stored) if stored.isdigit() else 1


def newer_state_format_error(
    path: Path | str, found: str, reads: object, program: str
) -> StoreError:
    """Return the error for stored state whose format is too new for this release."""
    problem = f"cannot use {path}: it has format {found}, but this {program} supports only {reads}"
    advice = "install the newer release again, or restore a backup from before the upgrade"
    return StoreError(f"{problem}; {advice}")


def remove(path: Path) -> None:
    """Remove ``path`` durably; ignore a missing file."""
    try:
        path.unlink(missing_ok=True)
        sync_folder(path.parent)
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreError(f"cannot remove {path}: {error.strerror}") from error


def remove_temporary_files(folder: Path) -> None:
    """Delete the temporary files of interrupted writes; call before writing there.

    Raises `StoreError`. A missing folder is ignored.
    """
    try:
        for path in folder.glob(f".*{TEMPORARY_SUFFIX}"):
            path.unlink(missing_ok=True)
    except OSError as error:
        raise StoreError(f"cannot clean {folder}: {error.strerror}") from error


def make_folder(folder: Path, *, mode: int = PRIVATE_FOLDER_MODE) -> None:
    """Create ``folder`` and its parents durably; leave an existing one unchanged.

    For a dangling symlink the target is created: systemd leaves such a link when a
    unit's folder is moved aside.
    """
    if folder.is_dir():
        return
    folder = folder.resolve()
    missing = [created for created in (folder, *folder.parents) if not created.exists()]
    folder.mkdir(mode=mode, parents=True, exist_ok=True)
    for created in missing:
        sync_folder(created.parent)


def sync_file(path: Path) -> None:
    """Make a file's content survive a power cut."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def sync_folder(folder: Path) -> None:
    """Make a rename or removal inside ``folder`` survive a power cut."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def lock_folder(folder: Path, *, wait: bool = True) -> Iterator[None]:
    """Hold an exclusive lock on a folder. Without ``wait``, raise `BlockingIOError` if taken."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def rename_no_replace(
    temporary: Path, path: Path, link: Callable[[Path, Path], None] = os.link
) -> None:
    """Rename ``temporary`` to ``path``; raise `FileExistsError` if that exists."""
    try:
        link(temporary, path)
    except FileExistsError:
        raise
    except OSError:  # FAT has no hard links: reserve the name first, then replace it
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, PRIVATE_MODE))
        try:
            temporary.replace(path)
        except BaseException:
            path.unlink()
            raise
    else:
        temporary.unlink()


def _rename_on_fat(temporary: Path, path: Path) -> None:
    """Rename a file on a FAT file system, and sync it.

    On FAT, the directory entry on disk points to the new content only after that sync.
    """
    temporary.replace(path)
    sync_file(path)


def _replace(
    path: Path, content: bytes, mode: int, move: Callable[[Path, Path], object] = Path.replace
) -> None:
    # Not `tempfile`: importing it costs 10 ms and a megabyte.
    random = os.urandom(TEMPORARY_NAME_BYTES).hex()
    temporary = path.with_name(f".{path.name}.{random}{TEMPORARY_SUFFIX}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    descriptor = os.open(temporary, flags, PRIVATE_MODE)
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(file.fileno(), mode)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        move(temporary, path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)
