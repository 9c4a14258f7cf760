"""Keeps readings until the hub has stored them: first in a buffer, then in the spool.

The buffer has a write-ahead log in the run folder, a tmpfs. It therefore survives a crash of the
daemon without wearing the flash. At shutdown it is also written to disk, in case of a reboot.
So are the windows in which an alert's limit was crossed, which a sensor may never report again.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.telemetry.series import DEFAULT_SERIES_MAX, SeriesKey
from edge.util import files
from edge.util.rate_limit import RateLimit, TokenBucket
from edge.util.units import KIB, MIB, MINUTE
from node.encryption import folders
from node.readings import records, windows
from node.readings.clock import BootTime, ClockSources, ReadingClock, estimate_boot_time
from node.readings.spool import CORRECTIONS_FILE, ReadingSpool, SpoolPosition
from node.readings.windows import SeriesWindow, WindowId
from node.settings import READINGS_FOLDER, Settings

SPOOL_INTERVAL = 5 * MINUTE
"""How long closed windows stay in the buffer. Each write costs about 23 kB on ext4."""
PROTECTION_RATE_LIMIT = RateLimit(burst=12.0, per_second=1 / SPOOL_INTERVAL)
"""Keeps a value that hovers at its limit from wearing the flash."""
BUFFER_WINDOWS_MAX = 16_384
"""With the default ``series_max``; it grows with that setting."""
LOG_GROWTH_MAX_BYTES = 256 * KIB
LOG_MAX_BYTES = 16 * MIB
SHUTDOWN_FILE = "buffer"


class BufferHeader(Struct, frozen=True, kw_only=True):
    """The first record of the write-ahead log. The others are lists of windows."""

    boot_id: str
    boot: BootTime
    now: float
    cursor: SpoolPosition
    loss: str
    utc_offset: int = 0


class ReadingStore:
    """The buffer, the spool, and the clock that their times refer to."""

    def __init__(self, settings: Settings, sources: ClockSources, boot_name: str) -> None:
        """``boot_name`` is random, and is used unless the daemon has already run in this boot."""
        self.buffer: dict[WindowId, SeriesWindow] = {}
        self.series_max = settings.series_max
        self.write_error = ""
        self._log = settings.readings_log
        folder = folders.private_folder(settings.state) / READINGS_FOLDER
        self._shutdown_file = folder / SHUTDOWN_FILE
        self._log_growth = 0
        self._is_log_current = False
        self._spooled_at = -SPOOL_INTERVAL
        has_log = self._log.exists()
        header = self._load(has_log=has_log)
        self.loss = header.loss if header else ""
        """Why readings were dropped, or ""."""
        self.utc_offset = header.utc_offset if header else 0
        """That of the site's time zone, from the hub's last answer."""
        cursor = header.cursor if header else (0, 0)
        self.spool = ReadingSpool(folder, sources.uptime, cursor)
        if header and has_log and header.boot_id == sources.boot_id:
            boot = header.boot
        else:
            last_known = header.now if header else self.spool.newest_time()
            boot = BootTime(name=boot_name, estimate=estimate_boot_time(sources, last_known))
        self.clock = ReadingClock(sources, boot)
        self.clock.follow_wall_clock()
        self.rewrite_log()
        self._protected = set(self.buffer) if self._shutdown_file.exists() else set()
        """The windows in the shutdown file."""
        self._to_protect: set[SeriesKey] = set()
        self._protections = TokenBucket(PROTECTION_RATE_LIMIT)
        if self._is_log_current:
            with suppress(StoreError):
                if not self._protected:
                    files.remove(self._shutdown_file)
                files.remove_temporary_files(self._shutdown_file.parent)

    @property
    def buffer_max(self) -> int:
        return BUFFER_WINDOWS_MAX * self.series_max // DEFAULT_SERIES_MAX

    def add(self, added: Sequence[SeriesWindow]) -> None:
        windows.merge_into(self.buffer, added)
        if not self._is_log_current:
            return
        line = records.encode_record(added)
        self._log_growth += len(line)
        try:
            records.append_records(self._log, line, is_durable=False)
        except OSError:
            self.rewrite_log()
        if self._log_growth > LOG_GROWTH_MAX_BYTES:
            self.rewrite_log()

    def remove(self, removed: Iterable[SeriesWindow]) -> None:
        """Remove windows from the buffer, except those that have had a reading since."""
        for window in removed:
            if self.buffer.get(window.id) is window:
                del self.buffer[window.id]
        self.rewrite_log()
        if not self._protected <= self.buffer.keys():
            self._save_protected()

    def protect(self, *keys: SeriesKey) -> None:
        """Save these series' buffered readings to disk, now or when the rate limit allows."""
        self._to_protect.update(keys)
        if self._to_protect and self._protections.take(self.clock.sources.uptime()):
            self._protected |= {e.id for e in self.buffer.values() if e.key in self._to_protect}
            self._to_protect.clear()
            self._save_protected()

    def correct_estimated_times(self, seconds: int) -> None:
        """Once the time is known, move this boot's readings to their windows of ``seconds``."""
        boot = self.clock.boot
        if boot.known is None:
            return
        if boot.name not in self.spool.corrections:
            self.spool.save_correction(boot.name, boot.known - boot.estimate)
        if estimated := [each for each in self.buffer.values() if each.boot == boot.name]:
            windows.merge_into(self.buffer, self.with_corrected_times(estimated, seconds))
            self.remove(estimated)

    def with_corrected_times(
        self, stored: Iterable[SeriesWindow], seconds: int
    ) -> list[SeriesWindow]:
        corrections = self.spool.corrections
        corrected = (windows.correct_time(e, corrections.get(e.boot), seconds) for e in stored)
        # An estimate in the future is wrong, and the hub would hold back the spool until then.
        now = self.clock.now()
        booted_at = now - self.clock.sources.uptime()
        return [replace(e, at=booted_at) if e.boot and e.at > now else e for e in corrected]

    def spool_if_due(self, closed: Sequence[SeriesWindow], *, is_online: bool) -> None:
        """Move closed windows, given oldest first, to the disk; and enforce the size limits."""
        uptime = self.clock.sources.uptime()
        is_old = bool(closed) and abs(self.clock.now() - closed[0].end) >= SPOOL_INTERVAL
        is_crowded = len(closed) >= self.buffer_max // 2 and not self.write_error
        if is_crowded or (is_old and uptime >= self._spooled_at + SPOOL_INTERVAL):
            self._spooled_at = uptime
            self._spool(closed, is_online=is_online)
        elif not is_old:
            self.write_error = ""
        if len(self.buffer) > self.buffer_max:
            self.loss = "they could not be written to disk"
            self.remove(closed[: len(self.buffer) - self.buffer_max * 7 // 8])
        if self.spool.enforce_limits():
            self.loss = "the spool holds at most 14 days or 64 MiB"
            self.rewrite_log()
        if not self._is_log_current:
            self.rewrite_log()

    def rewrite_log(self) -> None:
        self._log_growth = 0
        self._is_log_current = False
        with suppress(StoreError):
            files.write_without_fsync(str(self._log), self._encode(self.buffer.values()))
            self._is_log_current = True

    def close(self) -> None:
        self.rewrite_log()
        with suppress(StoreError, OSError):  # with a full disk, only a reboot loses the buffer
            if self.buffer or self.loss or not self.spool.is_empty:
                files.write(self._shutdown_file, self._encode(self.buffer.values()))
                if not self._is_log_current:
                    self._log.unlink()
            else:  # after the next boot, this service need not be loaded
                files.remove(self._shutdown_file.with_name(CORRECTIONS_FILE.name))
                self._shutdown_file.parent.rmdir()

    def _spool(self, closed: Sequence[SeriesWindow], *, is_online: bool) -> None:
        kept = [each for each in closed if is_online or windows.aggregation_of(each.key) != "drop"]
        try:
            if kept:
                self.spool.append(kept)
        except OSError as error:
            self.write_error = str(error.strerror)
        else:
            self.write_error = ""
            self.remove(closed)

    def _save_protected(self) -> None:
        self._protected &= self.buffer.keys()
        if protected := [each for each in self.buffer.values() if each.id in self._protected]:
            with suppress(StoreError):
                files.write(self._shutdown_file, self._encode(protected))
                return
        with suppress(StoreError):  # an outdated window would replace the hub's last value
            files.remove(self._shutdown_file)

    def _encode(self, buffered: Iterable[SeriesWindow]) -> bytes:
        header = BufferHeader(
            boot_id=self.clock.sources.boot_id,
            boot=self.clock.boot,
            now=self.clock.now(),
            cursor=self.spool.cursor,
            loss=self.loss,
            utc_offset=self.utc_offset,
        )
        return records.encode_record(header) + records.encode_record(list(buffered))

    def _load(self, *, has_log: bool) -> BufferHeader | None:
        try:
            path = self._log if has_log else self._shutdown_file
            header, *lines = (files.read(path, at_most=LOG_MAX_BYTES) or b"").split(b"\n")
        except StoreError:
            return None
        for line in lines:
            windows.merge_into(self.buffer, records.decode_record(line, list[SeriesWindow]) or ())
        return records.decode_record(header, BufferHeader)
