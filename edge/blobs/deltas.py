"""Makes deltas: packs that reuse the content of blobs which the reader already has.

Only this module knows that layers are tar archives. It pairs each file with its predecessor in a
base, and uses that as the compression prefix. In any other blob, such as a squashfs, it finds the
predecessor of each piece by content. It can be improved without upgrading any device.
"""

import bisect
import io
import itertools
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import BinaryIO, NamedTuple

from edge.blobs import packs
from edge.blobs.packs import PIECE_BYTES, BaseRange, Header, Piece, ReadRange

MARGIN_BYTES = 2 << 20
"""How far data may have moved inside a large file, in either direction."""
QUICK_LEVEL = 3
GOOD_RATIO = 0.002
"""If the quick zstd level shrinks a piece to this fraction, the slow level is not tried."""
VERSION_PATTERN = re.compile(rb"[0-9a-f]{8,}|\d+")
"""Matches the parts of a file name that change between versions: ``libblas-6bb31eeb.so.3``."""
TAR_BLOCK = 512
NAME_MAX_BYTES = 8192
PAX_PATH_PATTERN = re.compile(rb"^\d+ path=(.*)$", re.MULTILINE)
ANCHOR_PATTERN = re.compile(rb"\x9d[\x40-\x47].{14}", re.DOTALL)
"""Matches about once in 8 KiB of compressed data, wherever that data has moved."""
PIECE_ANCHORS_MAX = 1024
CELL_BYTES = 64 << 10
"""The unit in which the bytes around an anchor are added to a prefix."""


class _Member(NamedTuple):
    keys: tuple[object, ...]
    """The keys by which a predecessor is looked up, best first."""
    start: int
    end: int


class _Match(NamedTuple):
    start: int
    end: int
    predecessor: BaseRange


def pack_delta(blob: BinaryIO, bases: Mapping[str, BinaryIO]) -> Iterator[bytes]:
    """Yield the records of a blob's pack for a reader that has ``bases``, by digest.

    All files must be seekable. The header lists only the bases that the pack uses.
    """
    digests = list(bases)[: packs.BASES_MAX]
    files = [bases[each] for each in digests]
    matches = _match_members(blob, files)
    anchored = _match_anchors(blob, files)
    found = (each for ranges in anchored.values() for each in ranges)
    used = sorted({each[0] for each in (*found, *(match.predecessor for match in matches))})
    positions = {index: position for position, index in enumerate(used)}
    readers = [file_reader(files[index]) for index in used]
    yield packs.encode_record(Header(tuple(digests[index] for index in used)))
    offset = blob.seek(0)
    while part := blob.read(PIECE_BYTES):
        similar = anchored.get(offset) or _prefix_ranges(matches, offset, offset + len(part))
        ranges = tuple((positions[index], start, length) for index, start, length in similar)
        prefix = packs.read_prefix(ranges, readers)
        frame = packs.compress(part, QUICK_LEVEL, prefix)
        if len(frame) > GOOD_RATIO * len(part):
            frame = min(frame, packs.compress(part, packs.STORAGE_LEVEL, prefix), key=len)
        yield packs.encode_record(Piece(ranges, frame))
        offset += len(part)


def file_reader(file: BinaryIO) -> ReadRange:
    """Return a function that reads byte ranges of a seekable file."""

    def read(offset: int, length: int) -> bytes:
        file.seek(offset)
        return file.read(length)

    return read


def open_ranges(read: ReadRange, size: int) -> BinaryIO:
    """Return a seekable file for a blob that can be read by byte ranges."""
    return io.BufferedReader(_RangeFile(read, size))


class _RangeFile(io.RawIOBase):
    def __init__(self, read: ReadRange, size: int) -> None:
        super().__init__()
        self._read = read
        self._size = size
        self._offset = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        self._offset = offset + (0, self._offset, self._size)[whence]
        return self._offset

    def readinto(self, buffer: memoryview, /) -> int:  # type: ignore[override]
        length = min(len(buffer), self._size - self._offset)
        part = self._read(self._offset, length) if length > 0 else b""
        buffer[: len(part)] = part
        self._offset += len(part)
        return len(part)


def _match_anchors(blob: BinaryIO, bases: Sequence[BinaryIO]) -> dict[int, list[BaseRange]]:
    """Return the ranges of the bases that share anchors with each piece, by the piece's offset."""
    if _is_tar(blob):
        return {}
    cells = {
        anchor[0]: (index, (offset + anchor.start()) // CELL_BYTES)
        for index, base in enumerate(bases)
        if not _is_tar(base)
        for offset, anchors in _find_anchors(base)
        for anchor in anchors
    }
    ranges: dict[int, list[BaseRange]] = {}
    for offset, anchors in _find_anchors(blob):
        hits = (cells[each[0]] for each in anchors if each[0] in cells)
        votes = Counter((index, max(0, cell + e)) for index, cell in hits for e in (-1, 0, 0, 1))
        best = sorted(each for each, _ in votes.most_common(packs.PREFIX_MAX_BYTES // CELL_BYTES))
        for index, cell in best:
            _add_range(ranges.setdefault(offset, []), index, cell * CELL_BYTES, CELL_BYTES)
    return ranges


def _find_anchors(blob: BinaryIO) -> Iterator[tuple[int, Iterator[re.Match[bytes]]]]:
    """Yield the offset of each piece, and its anchors."""
    offset = blob.seek(0)
    while part := blob.read(PIECE_BYTES):
        yield offset, itertools.islice(ANCHOR_PATTERN.finditer(part), PIECE_ANCHORS_MAX)
        offset += len(part)


def _is_tar(blob: BinaryIO) -> bool:
    return file_reader(blob)(257, 5) == b"ustar"


def _match_members(blob: BinaryIO, bases: Sequence[BinaryIO]) -> list[_Match]:
    """Return the members of a blob that have a predecessor, in order. Later bases win."""
    known: dict[object, BaseRange] = {}
    for index, base in enumerate(bases):
        for keys, start, end in _members(base):
            known |= dict.fromkeys(keys, (index, start, end - start))
    return [
        _Match(start, end, predecessor)
        for keys, start, end in _members(blob)
        if (predecessor := next((known[key] for key in keys if key in known), None))
    ]


def _members(blob: BinaryIO) -> Iterator[_Member]:
    """Yield the members of a tar archive with their headers; any other blob is one member."""
    size = blob.seek(0, io.SEEK_END)
    start = 0
    for name, length, end in _tar_entries(file_reader(blob), size):
        moved = (name.rpartition(b"/")[2], length)
        yield _Member((name, (VERSION_PATTERN.sub(b"#", name),), moved), start, end)
        start = end
    if size and not start:
        yield _Member((None,), 0, size)


def _tar_entries(read: ReadRange, size: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield each file's name, size and end offset, up to the first header that is not understood.

    `tarfile` takes five times as long. A misread header only makes the delta larger.
    """
    offset = 0
    long_name = b""
    while (header := read(offset, TAR_BLOCK))[257:262] == b"ustar":
        digits = header[124:136].strip(b" \0")
        kind = header[156:157]
        if digits.strip(b"01234567"):
            return
        length = int(digits or b"0", 8)
        content = offset + TAR_BLOCK
        offset = content + length + -length % TAR_BLOCK
        if offset > size:
            return
        if kind == b"L":  # GNU: the name of the next file
            long_name = read(content, min(length, NAME_MAX_BYTES)).rstrip(b"\0")
        elif kind == b"x":  # PAX: the attributes of the next file
            path = PAX_PATH_PATTERN.search(read(content, min(length, NAME_MAX_BYTES)))
            long_name = path[1] if path else b""
        elif kind not in {b"K", b"g"}:
            folder, name = (each.partition(b"\0")[0] for each in (header[345:500], header[:100]))
            name = long_name or (b"%s/%s" % (folder, name) if folder else name)
            yield name.removeprefix(b"./").rstrip(b"/"), length, offset
            long_name = b""


def _prefix_ranges(matches: Sequence[_Match], start: int, end: int) -> list[BaseRange]:
    """Return the ranges of the bases that probably resemble a blob from ``start`` to ``end``."""
    ranges: list[BaseRange] = []
    room = packs.PREFIX_MAX_BYTES
    first = bisect.bisect_right(matches, start, key=lambda each: each.end)
    last = bisect.bisect_left(matches, end, key=lambda each: each.start)
    for match in matches[first:last]:
        index, offset, length = match.predecessor
        low = max(start, match.start) - match.start
        high = min(end, match.end) - match.start
        margin = MARGIN_BYTES if high - low == PIECE_BYTES else MARGIN_BYTES // 2
        scale = length / (match.end - match.start)
        low = max(0, int(low * scale) - margin)
        high = min(length, int(high * scale) + margin, low + room)
        if high <= low:
            continue
        room -= high - low
        _add_range(ranges, index, offset + low, high - low)
    return ranges


def _add_range(ranges: list[BaseRange], index: int, offset: int, length: int) -> None:
    """Append a range of a base, or extend the last range if it ends there."""
    if ranges and ranges[-1][0] == index and sum(ranges[-1][1:]) == offset:
        ranges[-1] = (index, ranges[-1][1], ranges[-1][2] + length)
    else:
        ranges.append((index, offset, length))
