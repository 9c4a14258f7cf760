"""Stores the key slots of an encrypted device in two files, of which either one is enough."""

import os
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec

from edge.encryption.slots import SLOT_FILE_MAX_BYTES, SlotFile
from edge.errors import StoreError
from edge.util import decoding, files
from node.device import checksum
from node.encryption.folders import SLOTS_FILES


def load(state: Path) -> SlotFile:
    """Return the first intact copy, or no slots. A damaged file stays where it is."""
    copies = (decoding.try_decode(_read(state / name), SlotFile) for name in SLOTS_FILES)
    return next((each for each in copies if each is not None), SlotFile())


def save(state: Path, slots: SlotFile) -> None:
    """Replace each copy that differs or is damaged; raise `StoreError`."""
    content = msgspec.json.encode(slots)
    for path in (state / name for name in SLOTS_FILES):
        if _read(path) != content:
            files.make_folder(path.parent)
            _replace(path, content)


def _replace(path: Path, content: bytes) -> None:
    """Replace a file durably, and then zero the old one, whose slots would stay in free blocks."""
    with ExitStack() as stack:
        try:
            old = stack.enter_context(path.open("r+b", buffering=0))
        except OSError:
            old = None
        checksum.write(path, content)
        if old is None:
            return
        with suppress(OSError):  # a bad block must not hide that the new slots are stored
            status = os.fstat(old.fileno())
            if not status.st_nlink:
                old.write(bytes(min(status.st_size, SLOT_FILE_MAX_BYTES)))
                os.fsync(old.fileno())


def _read(path: Path) -> bytes:
    with suppress(StoreError):
        return checksum.read_and_verify(path, at_most=SLOT_FILE_MAX_BYTES) or b""
    return b""
