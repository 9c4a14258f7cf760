"""The queue of unacknowledged readings on disk, in append-only segment files.

A segment is named after the spool's running time in seconds, so no wrong clock can expire it.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from edge.errors import StoreError
from edge.telemetry.series import READING_AGE_MAX
from edge.util import files
from edge.util.units import HOUR, KIB, MIB
from node.device.state_files import StateFile, StateFolder
from node.readings import records
from node.readings.windows import SeriesWindow

SPOOL_MAX_BYTES = 64 * MIB
SEGMENT_MAX_BYTES = 256 * KIB
SEGMENT_SECONDS = 6 * HOUR
SEGMENT_SUFFIX = ".segment"
WINDOWS_PER_RECORD = 500
CORRECTIONS_FILE = StateFile("clocks.json", dict[str, float], "ignore")
CORRECTIONS_MAX = 1000

SpoolPosition = tuple[int, int]
"""A segment's number, and an offset in it."""


class ReadingSpool:
    """Only the segments' sizes are in memory."""

    def __init__(self, folder: Path, uptime: Callable[[], float], cursor: SpoolPosition) -> None:
        self._folder = folder
        self._uptime = uptime
        self._sizes: dict[int, int] = {}
        for path in sorted(folder.glob(f"*{SEGMENT_SUFFIX}")):
            with suppress(OSError, ValueError):
                self._sizes[int(path.stem)] = path.stat().st_size
        self.cursor = cursor if cursor[0] in self._sizes else (0, 0)
        """The hub has stored everything before this position."""
        self.corrections = StateFolder(folder).load(CORRECTIONS_FILE) or {}
        """A boot's name → the seconds to add to the times that were estimated in it."""
        self._newest = max(self._sizes, default=cursor[0])
        self._started_at = uptime() - self._newest
        self._can_append = False  # a power cut may have torn the last record

    @property
    def is_empty(self) -> bool:
        return not self._sizes

    def append(self, windows: Sequence[SeriesWindow]) -> None:
        """Write windows durably; raise `OSError` on failure."""
        lines = b"".join(
            records.encode_record(windows[first : first + WINDOWS_PER_RECORD])
            for first in range(0, len(windows), WINDOWS_PER_RECORD)
        )
        number = self._newest
        is_full = self._sizes.get(number, SEGMENT_MAX_BYTES) >= SEGMENT_MAX_BYTES
        if is_full or not self._can_append or self._running_time() >= number + SEGMENT_SECONDS:
            number = max(number + 1, self._running_time())
        files.make_folder(self._folder)
        records.append_records(self._path(number), lines, is_durable=True)
        self._sizes[number] = self._sizes.get(number, 0) + len(lines)
        self._newest = number
        self._can_append = True

    def read(self) -> Iterator[tuple[list[SeriesWindow] | None, SpoolPosition]]:
        """Yield each record after the cursor, or None if it is damaged, and where it ends."""
        for number in tuple(self._sizes):
            yield from self._read_segment(number, self.cursor[1] if number == self.cursor[0] else 0)

    def has_records_after(self, position: SpoolPosition) -> bool:
        return position < max(self._sizes.items(), default=position)

    def newest_time(self) -> float:
        """Return the time of the newest reading in the last segment, or 0."""
        newest = 0.0
        if self._sizes:
            for windows, _ in self._read_segment(self._newest, 0):
                for window in windows or ():
                    newest = max(newest, window.at + self.corrections.get(window.boot, 0.0))
        return newest

    def delete_until(self, position: SpoolPosition) -> None:
        self.cursor = max(self.cursor, position)
        for number, size in tuple(self._sizes.items()):
            if (number, size) <= position:
                del self._sizes[number]
                with suppress(OSError):  # it is sent again after a restart
                    self._path(number).unlink()

    def enforce_limits(self) -> bool:
        """Delete the oldest segments beyond the age or size limit; return whether there was one."""
        count = len(self._sizes)
        expired = self._running_time() - READING_AGE_MAX - SEGMENT_SECONDS
        for number, size in tuple(self._sizes.items()):
            if number >= expired and sum(self._sizes.values()) <= SPOOL_MAX_BYTES:
                break
            self.delete_until((number, size))
        return len(self._sizes) < count

    def save_correction(self, boot: str, seconds: float) -> None:
        self.corrections = dict([*self.corrections.items(), (boot, seconds)][-CORRECTIONS_MAX:])
        if self._sizes:
            with suppress(StoreError):  # after a reboot, the times then count as approximate
                StateFolder(self._folder).save(CORRECTIONS_FILE, self.corrections)

    def _read_segment(
        self, number: int, offset: int
    ) -> Iterator[tuple[list[SeriesWindow] | None, SpoolPosition]]:
        size = self._sizes[number]
        with suppress(OSError), self._path(number).open("rb") as file:
            file.seek(offset)
            for line in file:
                offset += len(line)
                yield records.decode_record(line, list[SeriesWindow]), (number, offset)
        yield (None if offset < size else []), (number, size)

    def _running_time(self) -> int:
        return int(self._uptime() - self._started_at)

    def _path(self, number: int) -> Path:
        return self._folder / f"{number:012}{SEGMENT_SUFFIX}"
