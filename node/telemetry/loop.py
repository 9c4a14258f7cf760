"""The loop that samples metrics and sends them, using `pending`, `budget`, `backlog`.

Only one message is in flight at a time, and current metrics go before the backlog, so a
command for this device never waits behind more than one message. While the hub is
unreachable, metrics are kept in memory for a while and then in a small file.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from edge.errors import StoreError
from edge.telemetry import messages, stretches
from edge.telemetry.stretches import Span, Stretch
from node.device.wallclock import WallClock
from node.settings import Pace
from node.telemetry import backlog, budget, store
from node.telemetry.backlog import Entry
from node.telemetry.budget import Budget
from node.telemetry.pending import Pending

Measured = Mapping[str, Mapping[str, Span]]
KEEP_EVERY = 900.0
"""Seconds covered by a backlog entry before downsampling.

A power cut loses at most this much, and flash is written four times an hour.
"""
BACKLOG_MAX = 64 * 1024
"""Bytes on disk: 200 entries or more."""
BACKLOG_DAYS = 0.4
"""Days of budget that the backlog may use, so that a slow uplink can drain it."""
PAST_AFTER = 30.0
"""Seconds after connecting until the backlog is sent.

Documents, the report and, on boards without a battery, the time come first.
"""
PAST_EVERY = 5.0
"""Seconds between backlog messages: a site of 100 devices may reconnect at once."""
SHORTEST = 0.01
"""Seconds to sleep when work is already due or almost due."""
PAST_SHARE = 0.5
"""Fraction of the accumulated budget for the backlog; the rest is for new metrics."""
SAVED_AFTER = 50
"""Backlog messages sent between rewrites of the file; a power cut repeats some."""


@dataclass(slots=True, kw_only=True)
class Telemetry:
    """Samples and sends this device's metrics. ``clock`` is CLOCK_BOOTTIME."""

    pace: Pace
    folder: Path
    """The folder of the backlog file."""
    measure: Callable[[float], Measured]
    """Returns ``deployment/workload`` → series; those of the device are under ""."""
    send: Callable[[str, bytes], Awaitable[bool]]
    """Sends a payload to a topic leaf; returns False if it must be kept for later."""
    is_connected: Callable[[], bool]
    clock: Callable[[], float]
    wall: Callable[[], float]
    past: tuple[Entry, ...] = ()
    _pending: Pending = field(init=False)
    _budget: Budget = field(init=False)
    _wall: WallClock = field(init=False)
    _measured_at: float = math.nan
    _sample_at: float = -math.inf
    _connected_at: float = math.inf
    _backlog_after: float = -math.inf
    _unsaved: int = 0

    def __post_init__(self) -> None:
        self._pending = Pending(every=self.pace.telemetry_every)
        self._budget = Budget(daily=self.pace.telemetry_budget)
        self._wall = WallClock(self.wall() - self.clock())

    async def run(self) -> None:
        """Sample and send metrics until cancelled."""
        self.past = store.load(self._path)
        try:
            while True:
                self._follow_clock_step()
                self._take_sample()
                await self._send_or_buffer()
                await asyncio.sleep(self._pause())
        finally:
            if not self.is_connected():
                self._buffer(0.0)

    @property
    def _path(self) -> Path:
        return self.folder / store.FILE

    @property
    def _backlog_limit(self) -> float:
        return min(BACKLOG_MAX, BACKLOG_DAYS * self.pace.telemetry_budget)

    def _take_sample(self) -> None:
        now = self.clock()
        if now < self._sample_at:
            return
        elapsed = 0.0 if math.isnan(self._measured_at) else now - self._measured_at
        self._measured_at, self._sample_at = now, now + self.pace.sample_every
        for workload, series in self.measure(now).items():
            self._pending.add(workload, Stretch(at=now, lasts=elapsed, series=series))

    async def _send_or_buffer(self) -> None:
        if not self.is_connected():
            self._connected_at = math.inf
            self._buffer(KEEP_EVERY)
            return
        self._connected_at = min(self._connected_at, self.clock())
        if await self._send_current() and self.clock() >= self._backlog_due:
            await self._send_backlog()

    async def _send_current(self) -> bool:
        """Send the metrics that are due; return whether more can be sent."""
        while (workload := self._pending.due(self.clock())) is not None:
            leaf = f"{messages.WORKLOAD}/{workload}" if workload else messages.SYSTEM
            payload = messages.write(self._pending.held[workload])
            if not await self._send_within_budget(leaf, payload, share=1.0):
                return False
            self._pending.told(workload, self.clock())
        return True

    async def _send_backlog(self) -> None:
        entry = backlog.first(self.past)
        if entry is None:
            return
        if not await self._send_within_budget(
            messages.PAST, entry.line, share=PAST_SHARE
        ):
            self._backlog_after = self._sample_at
            return
        self._backlog_after = self.clock() + PAST_EVERY
        self.past = tuple(each for each in self.past if each is not entry)
        self._unsaved += 1
        if self._unsaved >= SAVED_AFTER or (self._unsaved and not self.past):
            self._save()

    async def _send_within_budget(
        self, leaf: str, payload: bytes, *, share: float
    ) -> bool:
        size = budget.cost(leaf, payload)
        if not self._budget.allows(size, self.clock(), share=share):
            return False
        if not await self.send(leaf, payload):
            return False
        self._budget.spend(size)
        return True

    @property
    def _backlog_due(self) -> float:
        """Return when the next backlog message may be sent."""
        after = min(PAST_AFTER, self.pace.telemetry_every / 2)
        return max(self._connected_at + after, self._backlog_after)

    def _pause(self) -> float:
        """Return the seconds until there is something to do."""
        due = self._sample_at
        if self.past and self.is_connected():
            due = min(due, self._backlog_due)
        return max(SHORTEST, due - self.clock())

    def _buffer(self, seconds: float) -> None:
        """Move pending windows of at least this length to the backlog on disk."""
        ahead = self.wall() - self.clock()
        new = [
            Entry(workload, stretches.moved(stretches.kept(window), ahead), is_own=True)
            for workload, window in self._pending.take_long(seconds)
        ]
        if not new:
            return
        self._add(new)

    def _add(self, new: Iterable[Entry]) -> None:
        self.past = (*self.past, *new)
        if backlog.size(self.past) > self._backlog_limit:
            target = round(self._backlog_limit * backlog.THIN_TO)
            self.past = backlog.thinned(self.past, target)
            self._save()
            return
        with suppress(StoreError):  # disk full: it stays in memory
            store.append(self._path, new)

    def _save(self) -> None:
        self._unsaved = 0
        with suppress(StoreError):
            store.replace(self._path, self.past)

    def _follow_clock_step(self) -> None:
        """Correct the backlog's times after a clock step: a board may boot in 1970."""
        if jump := self._wall.set_by(self.wall(), self.clock()):
            self.past = backlog.moved(self.past, jump)
            if self.past:
                self._save()
