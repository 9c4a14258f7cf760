"""The last value of each collected series, which shows whether a retained message is news.

The run folder has every change. The disk, which wears, is only for the time after a reboot.
"""

import math
from collections.abc import Sequence
from contextlib import suppress

from edge.errors import StoreError
from edge.telemetry.series import SERIES_PER_DEVICE_MAX, SeriesKey
from edge.units import HOUR
from node.device.state_files import RunFolder, StateFile, StateFolder
from node.readings.recorder import Reading, Recorder
from node.readings.store import SPOOL_INTERVAL
from node.settings import Settings

STATE_FILE = StateFile("collected-values.json", list[tuple[SeriesKey, float]], on_damage="ignore")
KNOWN_SERIES_MAX = 4 * SERIES_PER_DEVICE_MAX
"""A sensor that reports only changes is known for longer than it counts against the limit."""


class LastValues:
    """Passes the readings of ``collect`` to the recorder. Its methods return any refusal."""

    def __init__(self, recorder: Recorder, settings: Settings) -> None:
        self._recorder = recorder
        self._uptime = recorder.clock.sources.uptime
        self._run = RunFolder(settings.run)
        self._disk = StateFolder(settings.state)
        self._values = dict(self._run.load(STATE_FILE) or self._disk.load(STATE_FILE) or ())
        self._save_at = self._uptime() + SPOOL_INTERVAL

    def record(self, readings: Sequence[Reading], *, is_retained: bool = False) -> str:
        if refusal := self._recorder.record(readings, is_retained=is_retained):
            return refusal
        for reading in readings:
            self._remember(reading)
        return ""

    def record_retained(self, readings: Sequence[Reading]) -> str:
        """Record the readings that change a known series. The others may be of any age."""
        changes = [e for e in readings if self._values.get(e.key, e.value) != e.value]
        return self.record(changes, is_retained=True) if changes else ""

    def save_if_due(self) -> None:
        if self._uptime() >= self._save_at:
            self.save()

    def save(self) -> None:
        self._save_at = self._uptime() + SPOOL_INTERVAL
        with suppress(StoreError):
            if self._values:
                self._disk.save_if_changed(STATE_FILE, list(self._values.items()))
            self._save_at = math.inf

    def _remember(self, reading: Reading) -> None:
        before = self._values.pop(reading.key, None)
        self._values[reading.key] = reading.value
        if before == reading.value:
            return
        if len(self._values) > KNOWN_SERIES_MAX:
            del self._values[next(iter(self._values))]
        # A measurement changes all the time, and its next message corrects an outdated copy.
        is_urgent = before is None or {before, reading.value} == {0, 1}
        self._save_at = min(self._save_at, self._uptime() + (SPOOL_INTERVAL if is_urgent else HOUR))
        with suppress(StoreError):
            self._run.save(STATE_FILE, list(self._values.items()))
