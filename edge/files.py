"""Write a file so that a power cut leaves the old content or the new, never half.

Temporary file in the same folder, fsync, rename, fsync of the folder: measured on a
real ext4 image, a rename without fsync comes back as an empty file. A folder that had
to be made is fsynced into the one above it, or the file would be lost together with it.
What a power cut leaves of a temporary file is removed by `sweep`.
"""

import errno
import os
from collections.abc import Callable
from pathlib import Path

from edge.errors import StoreError

PRIVATE = 0o600
PRIVATE_FOLDER = 0o700
RANDOM_BYTES = 6  # two writers of one file at once do not meet
KERNELS_AT_ONCE = 16 * 1024  # bytes of one of the kernel's files; most fit
TEMPORARY = ".part"
"""How temporary files end; nothing else may be called so."""
FORMAT, FORMAT_MAX = "format", 16
"""The file that says how everything beside it is stored: a number, 1 without it."""


def write(path: Path, content: bytes, *, mode: int = PRIVATE) -> None:
    """Replace ``path`` with ``content`` durably; raise `StoreError` if it cannot be."""
    try:
        make_folder(path.parent)
        _replace(path, content, mode)
    except OSError as error:
        problem = f"cannot write {path}: {error.strerror}; free space, then try again"
        raise StoreError(problem) from error


def write_volatile(path: str, content: bytes) -> None:
    """Replace a file on a tmpfs: nobody sees half of it, and a reboot forgets it.

    Raises `StoreError`. In a seventh of the time of `write`, for what is written every
    few seconds; one program writes it.
    """
    fresh = f"{path}{TEMPORARY}"
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    try:
        descriptor = os.open(fresh, flags, PRIVATE)
        try:
            if os.write(descriptor, content) < len(content):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        finally:
            os.close(descriptor)
        os.replace(fresh, path)  # noqa: PTH105 - a `Path` takes as long as the rest
    except OSError as error:
        raise StoreError(f"cannot write {path}: {error.strerror}") from error


def create(path: Path, content: bytes) -> None:
    """Write a new private file durably; raise `StoreError` where the name is taken."""
    try:
        _replace(path, content, PRIVATE, move_new)
    except FileExistsError as error:
        problem = f"cannot write {path}: there is one already"
        raise StoreError(f"{problem}; remove it, or choose another name") from error
    except OSError as error:
        problem = f"cannot write {path}: {error.strerror}"
        raise StoreError(f"{problem}; choose another place, or free space") from error


def read(path: Path, *, at_most: int) -> bytes | None:
    """Return the content, None where there is none; refuse more than ``at_most``."""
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


def glance(path: str) -> str:
    """Return what a small file of the kernel or a tmpfs says, "" where there is none.

    In a third of the time of `Path.read_text`: devices read dozens, again and again.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    said = b""
    try:
        while part := os.read(descriptor, KERNELS_AT_ONCE):
            said += part
    except OSError:  # of a process that has ended meanwhile
        return ""
    finally:
        os.close(descriptor)
    return said.decode(errors="replace")


def check_format(folder: Path, reads: int, program: str) -> None:
    """Refuse a folder in a newer format than the program ``reads``: `StoreError`.

    A release that changes the format writes its number there first.
    """
    said = (read(folder / FORMAT, at_most=FORMAT_MAX) or b"").strip()
    if said.isdigit() and int(said) > reads:
        raise too_new(folder, said.decode(), reads, program)


def too_new(path: Path | str, found: str, reads: object, program: str) -> StoreError:
    """Return what is wrong with state that a newer release left."""
    problem = f"cannot use {path}: it has format {found}, this {program} reads {reads}"
    advice = "install the newer release again, or restore a backup from before it"
    return StoreError(f"{problem}; {advice}")


def remove(path: Path) -> None:
    """Remove ``path`` durably; a file that is not there is fine."""
    try:
        path.unlink(missing_ok=True)
        sync_folder(path.parent)
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreError(f"cannot remove {path}: {error.strerror}") from error


def sweep(folder: Path) -> None:
    """Remove what interrupted writes left in ``folder``; call it before writing there.

    Raises `StoreError`. A folder that is not there is fine.
    """
    try:
        for path in folder.glob(f".*{TEMPORARY}"):
            path.unlink(missing_ok=True)
    except OSError as error:
        raise StoreError(f"cannot clean {folder}: {error.strerror}") from error


def make_folder(folder: Path, *, mode: int = PRIVATE_FOLDER) -> None:
    """Make ``folder`` and those above it durably; one that is there stays as it is.

    Where there is a link that leads to nothing, its target is made: systemd leaves such
    a one when the folder of a unit is moved aside.
    """
    if folder.is_dir():
        return
    folder = folder.resolve()
    missing = [each for each in (folder, *folder.parents) if not each.exists()]
    folder.mkdir(mode=mode, parents=True, exist_ok=True)
    for each in missing:
        sync_folder(each.parent)


def sync_folder(folder: Path) -> None:
    """Make a rename or removal inside ``folder`` survive a power cut."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def move_new(
    temporary: Path, path: Path, link: Callable[[Path, Path], None] = os.link
) -> None:
    """Rename ``temporary`` to a name that nobody has; raise `FileExistsError`."""
    try:
        link(temporary, path)
    except FileExistsError:
        raise
    except OSError:  # FAT gives a file one name only: that is taken first, then filled
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, PRIVATE))
        try:
            temporary.replace(path)
        except BaseException:
            path.unlink()
            raise
    else:
        temporary.unlink()


def _replace(
    path: Path,
    content: bytes,
    mode: int,
    move: Callable[[Path, Path], object] = Path.replace,
) -> None:
    # Not `tempfile`: importing it costs 10 ms and a megabyte.
    random = os.urandom(RANDOM_BYTES).hex()
    temporary = path.with_name(f".{path.name}.{random}{TEMPORARY}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    descriptor = os.open(temporary, flags, PRIVATE)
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
