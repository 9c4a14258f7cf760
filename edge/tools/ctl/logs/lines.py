"""Reassembles the log chunks that devices send into whole lines.

An overlong line is split, so that a program that never writes a newline cannot exhaust
memory here.
"""

from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from edge.util.text_utils import pluralise
from node.logs import messages, records
from node.logs.messages import LogChunk

MAX_LINE_BYTES = 64 * 1024  # bytes


class LogTarget(NamedTuple):
    """The source of one log stream: a replica on a device, or the whole device."""

    node: str
    slot: str = ""


class LogLine(Struct, frozen=True, kw_only=True):
    """One line of container output, or one event of a device."""

    at: int
    """When the line was written, in nanoseconds since the epoch by the device's clock."""
    node: str
    slot: str
    """The replica that wrote the line; "" for an event of the device itself."""
    text: bytes
    is_error: bool = False
    is_gap: bool = False
    """Whether this is no output, but the notice that lines are missing at this position."""


class LineAssembler(Struct):
    """Joins the log chunks from one device into whole lines, and tracks how far it has read."""

    node: str
    marks: dict[str, str] = field(default_factory=dict)
    """Maps each log source to the position at which to resume after a lost connection."""
    _partial: dict[tuple[str, bool], LogLine] = field(default_factory=dict)
    _last_at: int = 0

    def add(self, piece: LogChunk) -> list[LogLine]:
        """Add a chunk and return the lines that it completes."""
        self.marks[piece.source] = piece.mark
        content = messages.decompress(piece)
        parsed = list(filter(None, map(records.parse_record, content.split(b"\n"))))
        complete = []
        if piece.has_gap:
            complete = self._mark_gap(piece, parsed[0].at if parsed else self._last_at)
        for record in parsed:
            self._last_at = record.at
            key = (piece.source, record.is_error)
            line = LogLine(
                at=record.at,
                node=self.node,
                slot=piece.slot,
                text=record.text,
                is_error=record.is_error,
            )
            if start := self._partial.pop(key, None):
                line = replace(start, text=start.text + record.text)
            if record.is_end or len(line.text) >= MAX_LINE_BYTES:
                complete.append(line)
            else:
                self._partial[key] = line
        return complete

    def _mark_gap(self, piece: LogChunk, at: int) -> list[LogLine]:
        """Return the lines that a gap has cut short, followed by its notice."""
        keys = [key for key in self._partial if key[0] == piece.source]
        what = "lines may be missing here"
        if piece.missing:
            what = f"{pluralise(piece.missing, 'line')} missing here"
        text = f"{piece.slot or self.node}: {what}; the device deleted them before they were read"
        notice = LogLine(at=at, node=self.node, slot=piece.slot, text=text.encode(), is_gap=True)
        return [*map(self._partial.pop, keys), notice]

    def flush(self) -> list[LogLine]:
        """Return and clear the incomplete lines."""
        partial = list(self._partial.values())
        self._partial.clear()
        return partial
