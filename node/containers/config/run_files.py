"""Makes, counts and removes what steps of a workflow hand on."""

import os
import shutil
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from node.containers.config.run_mounts import HANDED_MAX, folder, message, places
from node.containers.replica import Replica

ANSWER, ANSWER_MAX = "answer", 16 * 1024 * 1024
BLOCK = 4096
"""Bytes that the smallest file takes on a disk: a million are no small thing."""
MESSAGE, READABLE = "message", 0o644
ANYBODY = 0o1777
"""A program may run as any user."""


def prepare(root: str, replica: Replica) -> None:
    """Make the folders of an attempt; what an earlier one left is no output."""
    for place, is_written in places(root, replica).values():
        if is_written:
            shutil.rmtree(place, ignore_errors=True)
        path = Path(place)
        path.mkdir(parents=True, exist_ok=True)
        if is_written:
            path.chmod(ANYBODY)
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
    try:
        descriptor = os.open(place, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return b""
    with os.fdopen(descriptor, "rb") as file:
        is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        return file.read(ANSWER_MAX) if is_file else b""


def size(path: str) -> int:
    """Return the bytes below a folder; counting ends where there are too many."""
    found, left = 0, [path]
    while left and found <= HANDED_MAX:
        with suppress(OSError), os.scandir(left.pop()) as entries:
            for each in entries:
                if each.is_dir(follow_symlinks=False):
                    left.append(each.path)
                with suppress(OSError):  # its program may have removed it just now
                    found += max(each.stat(follow_symlinks=False).st_size, BLOCK)
                if found > HANDED_MAX:
                    break
    return found


def keep_only(root: str, deployment: str, runs: Iterable[str]) -> None:
    """Remove what the other runs of a deployment handed on."""
    kept = {folder(root, deployment, each) for each in runs}
    with suppress(OSError):
        for path in Path(root, deployment).iterdir():
            if str(path) not in kept:
                shutil.rmtree(path, ignore_errors=True)
