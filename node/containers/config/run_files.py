"""Makes, counts, saves and removes what steps of a workflow hand on.

A job's files belong to any user, with any mode, and it may change them while we look.
So no link of it is followed. The daemon may read them all (``CAP_DAC_READ_SEARCH``);
a folder that it is to empty it makes its own first (``CAP_CHOWN``).
"""

import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from edge import files
from edge.errors import StoreError
from node.containers.config.run_mounts import HANDED_MAX, folder, message, places
from node.containers.replica import Replica

ANSWER, ANSWER_MAX = "answer", 16 * 1024 * 1024
BLOCK = 4096
"""Bytes that the smallest file takes on a disk: a million are no small thing."""
MESSAGE, READABLE = "message", 0o644
ANYBODY, OPEN_FOLDER = 0o1777, 0o755
"""A program may run as any user, and the daemon's umask would lock it out."""
AS_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
AS_FOLDER = AS_FILE | os.O_DIRECTORY
OURS_ABOVE = 4
"""Folders above an output: of its run, of its deployment, of all, of the daemon."""


def prepare(root: str, replica: Replica) -> None:
    """Make the folders of an attempt; what an earlier one left is no output."""
    for place, is_written in places(root, replica).values():
        if is_written:
            remove(place)
        path = Path(place)
        if not path.exists():
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(ANYBODY if is_written else OPEN_FOLDER)
    if replica.message is not None and replica.attempt is not None:
        run = folder(root, replica.deployment, replica.attempt.run)
        came = Path(message(run, replica.workload.name), MESSAGE)
        came.write_bytes(replica.message.payload)
        came.chmod(READABLE)


def answer(root: str, deployment: str, run: str, workload: str) -> bytes:
    """Return what a function answers, b"" if it says nothing.

    Its program may have put a link there, which means something else on this device.
    """
    place = f"{folder(root, deployment, run)}/{workload}/{ANSWER}"
    with suppress(OSError):
        if stat.S_ISREG(os.lstat(place).st_mode):
            with os.fdopen(os.open(place, AS_FILE), "rb") as file:
                return file.read(ANSWER_MAX)
    return b""


def size(path: str) -> int:
    """Return the bytes below a folder; counting ends where there are too many."""
    found = 0
    for inside, name in _below(path):
        with suppress(OSError):  # its program may have removed it just now
            found += max(os.lstat(name, dir_fd=inside).st_size, BLOCK)
        if found > HANDED_MAX:
            break
    return found


def save(path: str) -> None:
    """Have what a job left outlive a power cut; raise `StoreError`."""
    try:
        for inside, name in _below(path):
            mode = os.lstat(name, dir_fd=inside).st_mode
            if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
                descriptor = os.open(name, AS_FILE, dir_fd=inside)
                try:
                    os.fsync(descriptor)
                finally:
                    os.close(descriptor)
        for each in (Path(path), *Path(path).parents[:OURS_ABOVE]):
            files.sync_folder(each)
    except OSError as error:
        raise StoreError(f"cannot save {path}: {error.strerror}") from error


def remove(path: str) -> None:
    """Remove a folder that no job needs any more, with all in it."""
    for inside, name in _below(path):
        with suppress(OSError):  # what stays is tried again with the next run
            _remove(inside, name)
    with suppress(OSError):
        Path(path).rmdir()


def keep_only(root: str, deployment: str, runs: Iterable[str]) -> None:
    """Remove what the other runs of a deployment handed on."""
    kept = {folder(root, deployment, each) for each in runs}
    with suppress(OSError):
        for path in Path(root, deployment).iterdir():
            if str(path) not in kept:
                remove(str(path))


def _remove(inside: int, name: str) -> None:
    is_folder = stat.S_ISDIR(os.lstat(name, dir_fd=inside).st_mode)
    unlink = os.rmdir if is_folder else os.unlink
    try:
        unlink(name, dir_fd=inside)
    except PermissionError:
        os.fchown(inside, os.geteuid(), -1)
        os.fchmod(inside, files.PRIVATE_FOLDER)
        unlink(name, dir_fd=inside)


def _below(path: str) -> Iterator[tuple[int, str]]:
    """Yield all below a folder by its open folder and its name, the deepest first.

    One folder is open at a time: a job may nest more of them than a path, the stack or
    our descriptors hold. Where one was moved meanwhile, the walk ends.
    """
    try:
        here = os.open(path, AS_FOLDER)
    except OSError:
        return
    trail: list[tuple[os.stat_result, str, list[str]]] = []
    try:
        left = os.listdir(here)  # noqa: PTH208 - of a descriptor
        while left or trail:
            if not left:
                above, name, left = trail.pop()
                here = _step(here, "..")
                if not os.path.samestat(os.fstat(here), above):
                    return
                yield here, name
                continue
            above, name = os.fstat(here), left.pop()
            try:
                here = _step(here, name)
            except OSError:  # a file, or a link
                yield here, name
            else:
                trail.append((above, name, left))
                left = os.listdir(here)  # noqa: PTH208 - of a descriptor
    except OSError:
        return
    finally:
        os.close(here)


def _step(here: int, name: str) -> int:
    """Return another folder, open in place of this one."""
    there = os.open(name, AS_FOLDER, dir_fd=here)
    os.close(here)
    return there
