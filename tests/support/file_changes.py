"""Random changes to a folder tree. Names and offsets are few, so that the changes collide."""

import ctypes
import mmap
import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import NamedTuple

from hypothesis import strategies as st

from edge.util.units import MIB

PUNCH_HOLE = 3  # FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE
NAMES = ("a", "a0", os.fsdecode(b"\xff\n\xfe"), "n" * 255)
PATHS = st.sampled_from(("a", "a0", "a/a")) | st.builds(
    "/".join, st.lists(st.sampled_from(NAMES), min_size=1, max_size=4)
)
SIZES = st.sampled_from((0, 1, 100, 4095, 4096, 4097, 9000, MIB - 1, MIB, MIB + 1, 2 * MIB + 5))
CONTENT_KINDS = ("write", "zeros", "truncate", "hole", "mmap")
ENTRY_KINDS = ("folder", "link", "fifo", "delete", "rename", "hard-link", "mode", "time", "owner")


class Change(NamedTuple):
    kind: str
    path: str
    other: str
    offset: int
    size: int
    seed: int


KINDS = st.sampled_from(CONTENT_KINDS) | st.sampled_from(ENTRY_KINDS)
CHANGES = st.lists(
    st.builds(Change, KINDS, PATHS, PATHS, SIZES, SIZES, st.integers(0, 999)),
    min_size=1,
    max_size=8,
)


def apply_changes(root: Path, changes: Iterable[Change]) -> None:
    for change in changes:
        path = _make_parents(root, change.path)
        if change.kind in CONTENT_KINDS:
            _change_content(path, change)
        elif change.kind in {"rename", "hard-link"}:
            _add_name(root, path, change)
        elif change.kind in {"mode", "time", "owner"}:
            _change_attributes(path if os.path.lexists(path) else path.parent, change)
        else:
            _remove(path)
            if change.kind == "link":
                path.symlink_to(("/missing/", "../../", "")[change.seed % 3] + change.other)
            elif change.kind != "delete":
                (os.mkdir if change.kind == "folder" else os.mkfifo)(path)


def _make_parents(root: Path, relative: str) -> Path:
    for name in relative.split("/")[:-1]:
        root /= name
        if root.is_symlink() or not root.is_dir():
            _remove(root)
            root.mkdir()
    return root / relative.rpartition("/")[2]


def _remove(path: Path) -> None:
    if not path.is_symlink() and path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _change_content(path: Path, change: Change) -> None:
    if path.is_symlink() or not path.is_file():
        _remove(path)
        path.touch()
    data = Random(change.seed).randbytes(251) * (change.size // 251 + 1)
    with path.open("r+b", buffering=0) as file:
        if change.kind == "truncate":
            file.truncate(change.size)
        elif change.kind == "hole":
            extent = map(ctypes.c_int64, (change.offset, change.size + 1))
            assert not ctypes.CDLL(None).fallocate64(file.fileno(), PUNCH_HOLE, *extent)
        elif change.kind == "mmap" and path.stat().st_size:
            with mmap.mmap(file.fileno(), 0) as memory:
                memory[change.offset % len(memory)] ^= 0xFF
        else:
            content = bytes(change.size) if change.kind == "zeros" else data[: change.size]
            os.pwrite(file.fileno(), content, change.offset)


def _add_name(root: Path, path: Path, change: Change) -> None:
    other = root / change.other
    if not os.path.lexists(path) or other.is_relative_to(path) or path.is_relative_to(other):
        return
    _remove(_make_parents(root, change.other))
    if change.kind == "hard-link" and not path.is_symlink() and path.is_file():
        other.hardlink_to(path)
    else:
        path.rename(other)


def _change_attributes(path: Path, change: Change) -> None:
    """Only root can change an owner, or use a file whose mode locks its owner out."""
    rng, is_root = Random(change.seed), os.geteuid() == 0
    if change.kind == "time":
        moment = rng.randrange(-(10**18), 2 * 10**18)
        os.utime(path, ns=(moment, moment), follow_symlinks=False)
    elif change.kind == "owner" and is_root:
        os.lchown(path, rng.randrange(70_000), rng.randrange(70_000))
    elif not path.is_symlink():
        path.chmod(rng.randrange(0o10000 if path.is_dir() else 0o2000) | (0 if is_root else 0o700))
