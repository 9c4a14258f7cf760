"""The loop that samples the device's metrics and sends them to the hub.

Only one message is in flight at a time, and current metrics go before the backlog, so a command for
this device never waits behind more than one message. While the hub is unreachable, metrics are kept
in memory for a while and then in a small file.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from edge.errors import StoreError
from edge.telemetry import aggregation, messages
from edge.telemetry.aggregation import MetricsWindow, SeriesSummary
from node.device.wallclock import ClockJumpDetector
from node.settings import UplinkProfile
from node.telemetry import backlog, backlog_file, budget
from node.telemetry.backlog import BacklogEntry
from node.telemetry.budget import BandwidthBudget
from node.telemetry.pending import PendingMetrics

SampledMetrics = Mapping[str, Mapping[str, SeriesSummary]]
BACKLOG_WRITE_INTERVAL = 900.0
"""Seconds between writes of the backlog during an outage, to limit flash wear."""
BACKLOG_WINDOW_MIN = 60.0
"""The shortest backlog entry in seconds. Shorter ones would pile up faster than they are sent."""
BACKLOG_MAX_BYTES = 64 * 1024
"""The size limit of the file of unsent metrics, enough for at least 200 entries."""
BACKLOG_BUDGET_DAYS = 0.4
"""The backlog's size limit in days of bandwidth budget, so that a slow link can send it all."""
BACKLOG_UPLOAD_DELAY = 30.0
"""Seconds after connecting until the backlog is sent.

The delay leaves the link free for config updates, the status report and clock synchronisation.
"""
BACKLOG_SEND_INTERVAL = 5.0
"""Seconds between backlog messages: a site of 100 devices may reconnect at once."""
SLEEP_MIN_SECONDS = 0.01
"""Seconds to sleep when work is already due or almost due."""
BACKLOG_BANDWIDTH_SHARE = 0.5
"""The share of the bandwidth budget that the backlog may use. The rest is for new metrics."""
MESSAGES_PER_BACKLOG_SAVE = 50
"""Messages sent between rewrites of the backlog file. After a power cut, some are resent."""


@dataclass(slots=True, kw_only=True)
class MetricsReporter:
    """Samples and sends this device's metrics. ``clock`` is CLOCK_BOOTTIME."""

    profile: UplinkProfile
    folder: Path
    """The folder of the backlog file."""
    measure: Callable[[float], SampledMetrics]
    """Returns the sampled metrics by ``deployment/workload``. The device's own have the key ""."""
    send: Callable[[str, bytes], Awaitable[bool]]
    """Publishes a payload under an MQTT topic suffix, and returns whether it was sent."""
    is_connected: Callable[[], bool]
    clock: Callable[[], float]
    wall: Callable[[], float]
    buffered: tuple[BacklogEntry, ...] = ()
    _pending: PendingMetrics = field(init=False)
    bandwidth: BandwidthBudget = field(init=False)
    _wall: ClockJumpDetector = field(init=False)
    _measured_at: float = math.nan
    _sample_at: float = -math.inf
    _connected_at: float = math.inf
    _backlog_after: float = -math.inf
    _unsaved: int = 0
    _unwritten: list[tuple[str, MetricsWindow]] = field(default_factory=list)
    """The windows of the current outage that are not in the backlog yet, with their workloads."""

    def __post_init__(self) -> None:
        self._pending = PendingMetrics(interval=self.profile.telemetry_every)
        self.bandwidth = BandwidthBudget(daily=self.profile.telemetry_budget)
        self._wall = ClockJumpDetector(self.wall() - self.clock())

    async def run(self) -> None:
        """Sample and send metrics until cancelled."""
        self.buffered = backlog_file.load(self._path)
        try:
            while True:
                self._follow_clock_step()
                self._take_sample()
                await self._send_or_buffer()
                await asyncio.sleep(self._pause())
        finally:
            if not self.is_connected():
                self._unwritten += self._pending.pop_windows_longer_than(0.0)
            self._write_backlog()

    @property
    def _path(self) -> Path:
        return self.folder / backlog_file.BACKLOG_FILE

    @property
    def _backlog_limit(self) -> float:
        return min(BACKLOG_MAX_BYTES, BACKLOG_BUDGET_DAYS * self.profile.telemetry_budget)

    def _take_sample(self) -> None:
        now = self.clock()
        if now < self._sample_at:
            return
        elapsed = 0.0 if math.isnan(self._measured_at) else now - self._measured_at
        self._measured_at = now
        self._sample_at = now + self.profile.sample_every
        for workload, series in self.measure(now).items():
            self._pending.add(workload, MetricsWindow(at=now, lasts=elapsed, series=series))

    async def _send_or_buffer(self) -> None:
        if not self.is_connected():
            self._connected_at = math.inf
            self._buffer()
            return
        self._write_backlog()
        self._connected_at = min(self._connected_at, self.clock())
        if await self._send_current() and self.clock() >= self._backlog_due:
            await self._send_backlog()

    async def _send_current(self) -> bool:
        """Send the metrics that are due; return whether more can be sent."""
        while (workload := self._pending.next_workload_to_send(self.clock())) is not None:
            workload_leaf = f"{messages.WORKLOAD_TOPIC_SUFFIX}/{workload}"
            leaf = workload_leaf if workload else messages.SYSTEM_TOPIC_SUFFIX
            payload = messages.encode(self._pending.windows[workload])
            if not await self._send_within_budget(leaf, payload, share=1.0):
                return False
            # Counted from now, the interval would end just after a sample and wait for the next.
            self._pending.mark_sent(workload, self._measured_at)
        return True

    async def _send_backlog(self) -> None:
        entry = backlog.next_to_send(self.buffered)
        if entry is None:
            return
        leaf = messages.BUFFERED_TOPIC_SUFFIX
        if not await self._send_within_budget(leaf, entry.encoded, share=BACKLOG_BANDWIDTH_SHARE):
            self._backlog_after = self._sample_at
            return
        self._backlog_after = self.clock() + BACKLOG_SEND_INTERVAL
        self.buffered = tuple(each for each in self.buffered if each is not entry)
        self._unsaved += 1
        if self._unsaved >= MESSAGES_PER_BACKLOG_SAVE or not self.buffered:
            self._save()

    async def _send_within_budget(self, leaf: str, payload: bytes, *, share: float) -> bool:
        size = budget.wire_size(leaf, payload)
        if not self.bandwidth.allows_sending(size, self.clock(), share=share):
            return False
        if not await self.send(leaf, payload):
            return False
        self.bandwidth.spend(size)
        return True

    @property
    def _backlog_due(self) -> float:
        """Return when the next backlog message may be sent."""
        after = min(BACKLOG_UPLOAD_DELAY, self.profile.telemetry_every / 2)
        return max(self._connected_at + after, self._backlog_after)

    def _pause(self) -> float:
        """Return the seconds until metrics must next be sampled or sent."""
        due = self._sample_at
        if self.buffered and self.is_connected():
            due = min(due, self._backlog_due)
        return max(SLEEP_MIN_SECONDS, due - self.clock())

    def _buffer(self) -> None:
        """Close the windows that would have been sent by now, and write them when that is due."""
        now = self.clock()
        seconds = BACKLOG_WRITE_INTERVAL
        # Without budget for a backlog, only the next current message can cover a short outage.
        if self.bandwidth.allows_sending(0, now, share=BACKLOG_BANDWIDTH_SHARE):
            seconds = min(seconds, max(BACKLOG_WINDOW_MIN, self.profile.telemetry_every))
        self._unwritten += self._pending.pop_windows_longer_than(seconds)
        oldest_at = min((window.at - window.lasts for _, window in self._unwritten), default=now)
        if now - oldest_at >= BACKLOG_WRITE_INTERVAL:
            self._write_backlog()

    def _write_backlog(self) -> None:
        """Move the closed windows to the backlog on disk."""
        ahead = self.wall() - self.clock()
        new = []
        for workload, window in self._unwritten:
            buffered = aggregation.without_unbuffered_metrics(window)
            stored = aggregation.shift_window_time(buffered, ahead)
            new.append(BacklogEntry(workload, stored, is_from_this_run=True))
        self._unwritten.clear()
        if not new:
            return
        self.buffered = (*self.buffered, *new)
        if backlog.size_on_disk(self.buffered) > self._backlog_limit:
            target = round(self._backlog_limit * backlog.DOWNSAMPLE_TARGET_FRACTION)
            self.buffered = backlog.downsample(self.buffered, target)
            self._save()
            return
        with suppress(StoreError):  # disk full: it stays in memory
            backlog_file.append(self._path, new)

    def _save(self) -> None:
        self._unsaved = 0
        with suppress(StoreError):
            backlog_file.replace(self._path, self.buffered)

    def _follow_clock_step(self) -> None:
        """Correct the backlog's times after a clock step: a board may boot in 1970."""
        if jump := self._wall.detect_jump(self.wall(), self.clock()):
            self.buffered = backlog.shift_timestamps(self.buffered, jump)
            if self.buffered:
                self._save()
