"""Stores the last value of each collected series, to detect a repeated retained MQTT message.

Every change is written to the run folder, a tmpfs. The copy on disk is only for use after a reboot,
because writes wear the flash.
"""

import math
from contextlib import suppress

from edge.errors import StoreError
from edge.telemetry.collect_rules import ReceiptTime
from edge.telemetry.series import SeriesKey
from edge.util.units import HOUR
from node.device.state_files import RunFolder, StateFile, StateFolder
from node.encryption import folders
from node.readings.recorder import Reading, Recorder
from node.readings.store import SPOOL_INTERVAL
from node.settings import Settings

STATE_FILE = StateFile("collected-values.json", list[tuple[SeriesKey, float]], on_damage="ignore")
KNOWN_SERIES_FACTOR = 4
"""A sensor that reports only changes is known for longer than it counts against the limit."""


class LastValues:
    """Passes the readings of ``collect`` to the recorder, and remembers each series' last value."""

    def __init__(self, recorder: Recorder, settings: Settings) -> None:
        self._recorder = recorder
        self._uptime = recorder.clock.sources.uptime
        self._run = RunFolder(settings.run)
        self._disk = StateFolder(folders.private_folder(settings.state))
        self._values = dict(self._run.load(STATE_FILE) or self._disk.load(STATE_FILE) or ())
        self._has_changes = False
        self._save_at = self._uptime() + SPOOL_INTERVAL

    @property
    def series_max(self) -> int:
        return self._recorder.series_max

    def receipt_time(self) -> ReceiptTime:
        clock = self._recorder.clock
        return ReceiptTime(clock.now(), clock.sources.wall(), clock.is_known)

    def record(self, reading: Reading, *, is_retained: bool) -> str:
        """Pass a reading to the recorder; return why it was refused, or "".

        A reading from a retained MQTT message may be old. It is silently skipped, unless its series
        has a known last value and the reading differs from that.
        """
        if is_retained and self._values.get(reading.key, reading.value) == reading.value:
            return ""
        refusal = self._recorder.record([reading], is_retained=is_retained)
        if not refusal:
            self._remember(reading)
        return refusal

    def flush(self) -> None:
        """Save the last values to the run folder if they have changed."""
        if self._has_changes:
            self._has_changes = False
            with suppress(StoreError):
                self._run.save(STATE_FILE, list(self._values.items()))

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
        if len(self._values) > KNOWN_SERIES_FACTOR * self.series_max:
            del self._values[next(iter(self._values))]
        # A measurement changes all the time, and its next message corrects an outdated copy.
        is_urgent = before is None or {before, reading.value} == {0, 1}
        self._save_at = min(self._save_at, self._uptime() + (SPOOL_INTERVAL if is_urgent else HOUR))
        self._has_changes = True
