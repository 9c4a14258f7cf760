"""The history on disk: a file for each hour, so that a hub that starts anew has it.

Written twice an hour and at the end: 75 MB a day for 1,000 devices, and for five less
than half a megabyte. Losing these files loses charts and nothing else: no error of
theirs stops the hub. Of an hour that is over, memory keeps only where it is.
"""

import asyncio
import os
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from edge import files
from edge.errors import StoreError
from hub.telemetry import block
from hub.telemetry.history import KEPT_FOR, History

FOLDER = "telemetry"
SAVE_EVERY = 1800.0
AT_ONCE = 20
"""Devices packed before somebody else has a turn: 2 ms."""
FILE_MAX = 256 * 1024 * 1024
Clock = Callable[[], float]
Say = Callable[[str], None]


class _Opened:
    """A file as it was, whatever gets its name, while a part of it is known."""

    def __init__(self, path: Path) -> None:
        self.descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        weakref.finalize(self, os.close, self.descriptor)


class _Part(msgspec.Struct, frozen=True, gc=False):
    """Where one device's hour is."""

    file: _Opened
    begin: int
    size: int

    def __bytes__(self) -> bytes:
        with suppress(OSError):
            return os.pread(self.file.descriptor, self.size, self.begin)
        return b""


async def keep(history: History, state: Path, clock: Clock, say: Say) -> None:
    """Write what is new now and then, and once more when cancelled."""
    while True:
        try:
            await asyncio.sleep(SAVE_EVERY)
        finally:
            await save(history, state, clock(), say)


async def save(history: History, state: Path, now: float, say: Say) -> None:
    """Write the hours that changed, and remove those of yesterday."""
    for count, node in enumerate(history.nodes):
        history.settle(node, now)
        if count % AT_ONCE == 0:
            await asyncio.sleep(0)
    try:
        for hour, path in _hours(state / FOLDER):
            if hour < block.number(now - KEPT_FOR):
                files.remove(path)
        history.changed = {
            e for e in history.changed if e >= block.number(now - KEPT_FOR)
        }
        for hour in sorted(history.changed):
            await _save_hour(history, hour, state / FOLDER / str(hour))
    except (StoreError, OSError) as error:
        say(str(error))


async def _save_hour(history: History, hour: int, path: Path) -> None:
    """One at a time: a device that was away for a day changes all of them."""
    history.changed.discard(hour)
    blocks: dict[str, bytes] = {}
    try:
        for count, node in enumerate(history.nodes):
            if packed := history.block(node, hour):
                blocks[node] = packed
            if count % AT_ONCE == 0:
                await asyncio.sleep(0)
        data = msgspec.msgpack.encode(blocks)
        await asyncio.to_thread(files.write, path, data)
    except BaseException:
        history.changed.add(hour)
        raise
    for node, part in _parts(path, data, blocks):
        history.shelve(node, hour, part)


def load(history: History, state: Path, now: float, say: Say) -> None:
    """Read what was kept; what is damaged or of yesterday is passed over."""
    for hour, path in _hours(state / FOLDER):
        if block.number(now - KEPT_FOR) <= hour <= block.number(now):
            try:
                data = files.read(path, at_most=FILE_MAX) or b""
                kept = msgspec.msgpack.decode(data, type=dict[str, bytes])
                for node, part in _parts(path, data, kept):
                    history.restore(node, hour, part)
            except (StoreError, OSError, msgspec.MsgspecError) as error:
                say(f"charts miss an hour: cannot read {path}: {error}")
    history.recall()


def _parts(
    path: Path, data: bytes, blocks: Mapping[str, bytes]
) -> Iterator[tuple[str, _Part]]:
    """Yield where each block is in a file that holds ``data``."""
    file, end = _Opened(path), 0
    for node, packed in blocks.items():
        if (begin := data.find(packed, end)) >= 0:
            end = begin + len(packed)
            yield node, _Part(file, begin, len(packed))


def _hours(folder: Path) -> list[tuple[int, Path]]:
    """Return the files there, oldest first; others are nobody's business."""
    if not folder.is_dir():
        return []
    names = (each.name for each in folder.iterdir() if each.name.isdecimal())
    return sorted((int(name), folder / name) for name in names)
