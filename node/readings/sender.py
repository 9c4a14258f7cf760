"""Decides what to send to the hub and when, and deletes what the hub has acknowledged.

The broker's PUBACK proves nothing, because the hub may be down. While the hub does not answer, only
small probes are sent.
"""

from collections.abc import Callable, Iterable, Sequence
from random import Random

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.mqtt.events import PublishResult
from edge.telemetry.series import (
    BATCH_MAX_BYTES,
    READING_LEAD_MAX,
    SeriesBatch,
    SeriesKey,
    StoredBatches,
)
from edge.util import decoding
from edge.util.units import DAY, HOUR, MINUTE
from node.readings import batches, schedule, windows
from node.readings.schedule import EXCHANGE_BYTES, SeriesBudget
from node.readings.spool import SpoolPosition
from node.readings.store import ReadingStore
from node.readings.windows import SeriesWindow, WindowId

ACKNOWLEDGEMENT_TIMEOUT = 60.0
SLOW_LINK_BYTES_PER_SECOND = 1000
BACKLOG_PAUSE_INTERVALS_MAX = 60
CLOSE_DELAY_RANGE = (2.0, 15.0)
"""Seconds that a window stays open for late readings; random, to spread a fleet's messages."""
UPLOAD_WINDOWS_MAX = 2000
"""About four batches."""
UPLOAD_READ_MAX = 10_000
"""The most stored windows to read in one step. One-second windows merge into few points."""
DISCONNECT_PAUSE_MAX = 6 * HOUR
URGENT_DEBT_DAYS_MAX = 2.0


class PendingUpload(Struct, kw_only=True):
    """Batches that were sent together, and what to delete once all are acknowledged."""

    sizes: dict[str, int]
    """The ID of each unacknowledged batch → its bytes."""
    sent_at: float
    is_probe: bool
    buffered: Sequence[SeriesWindow] = ()
    spooled_until: SpoolPosition | None = None
    timeout: float = ACKNOWLEDGEMENT_TIMEOUT


class SeriesSender:
    """A state machine; its caller publishes the messages. Its times are seconds since boot."""

    def __init__(self, store: ReadingStore, budget: SeriesBudget, rng: Random) -> None:
        self.is_hub_answering = False
        self.is_refused = False
        """Whether the broker refuses the topics."""
        self.on_send_due: Callable[[], None] = lambda: None
        self._store = store
        self._budget = budget
        self._rng = rng
        self._uptime = store.clock.sources.uptime
        self._close_delay = rng.uniform(*CLOSE_DELAY_RANGE)
        self._pending: list[PendingUpload] = []
        self._sent_period: float | None = None
        self._uploaded_at = self._uptime()
        self._announced_interval = 0
        self._is_draining = False
        self._urgent_series: set[SeriesKey] = set()
        self._departed_sources: set[str] = set()
        self._probe_at = 0.0
        self._probe_pause = 0.0
        self._timeouts = 0
        self._disconnects = 0
        self._backlog_at = 0.0
        self._backlog_timeouts = 0

    def send_now(self, *urgent: SeriesKey) -> None:
        """Send all closed windows, and the open ones of ``urgent``, if the budget allows."""
        if self._budget.days_in_debt < URGENT_DEBT_DAYS_MAX:
            self._sent_period = -1  # unlike None, this also sends an empty batch
            self._urgent_series.update(urgent)
            self.on_send_due()

    def set_departed_sources(self, sources: set[str]) -> None:
        """Close and send the windows of replicas that have left the device.

        The device may be switched off next, and a late point would replace the successor's value.
        """
        if sources - self._departed_sources:
            self.send_now()
        self._departed_sources = sources

    def unsent_windows(self) -> list[SeriesWindow]:
        """Return the buffer's closed windows that await no acknowledgement, oldest first."""
        now = self._store.clock.now()
        sent = {id(each) for upload in self._pending for each in upload.buffered}
        closed = (
            each
            for each in self._store.buffer.values()
            if each.end <= now - self._close_delay
            or each.at > now + READING_LEAD_MAX
            or each.key.source in self._departed_sources
        )
        return sorted((each for each in closed if id(each) not in sent), key=lambda each: each.end)

    def closed_until(self) -> int:
        """Return the end of the newest closed window."""
        window = self._budget.schedule.window
        return int((self._store.clock.now() - self._close_delay) // window * window)

    def seconds_until_close(self) -> float:
        """Return the time until the next windows can close."""
        return MINUTE - (self._store.clock.now() - self._close_delay) % MINUTE

    def next_messages(self) -> list[bytes]:
        """Return the payloads to publish now."""
        if not self.is_hub_answering:
            return self._probe() if self._uptime() >= self._probe_at else []
        period = (self._store.clock.now() - self._close_delay) // self._budget.schedule.every
        is_due = period != self._sent_period
        can_read = not any(each.spooled_until for each in self._pending)
        can_read &= self._uptime() >= self._backlog_at
        if not is_due and not (self._is_draining and can_read):
            return []
        payloads = self._upload(can_read=can_read, is_scheduled=is_due)
        if payloads:
            self._sent_period = period
            self._uploaded_at = self._uptime()
        elif self._budget.schedule.every > self._announced_interval:
            return self._probe()  # the hub adds the interval to `missing_for`
        return payloads

    def expire_uploads(self) -> None:
        uptime = self._uptime()
        expired = [each for each in self._pending if uptime >= each.sent_at + each.timeout]
        self._pending = [e for e in self._pending if not (e.is_probe and e in expired)]
        if any(each.spooled_until for each in expired):  # live data goes on alone for a while
            intervals = min(BACKLOG_PAUSE_INTERVALS_MAX, 2**self._backlog_timeouts - 1)
            self._backlog_at = uptime + intervals * self._budget.schedule.window
            self._backlog_timeouts += 1
        if not all(each.is_probe for each in expired):
            self._timeouts += 1
            self._abandon_uploads()

    def handle_answer(self, payload: bytes) -> None:
        """Handle a message from the hub. One that names no pending batch is ignored."""
        answer = decoding.try_decode(payload[:BATCH_MAX_BYTES], StoredBatches)
        if answer is None:
            return
        for upload in tuple(self._pending):
            if stored := upload.sizes.keys() & answer.ids:
                upload.sizes = {k: size for k, size in upload.sizes.items() if k not in stored}
                self._store.utc_offset = answer.utc_offset % int(DAY)
                self._store.clock.follow_hub(answer.now, upload.sent_at)
                self._store.correct_estimated_times(self._budget.schedule.window)
                if not upload.sizes:
                    self._complete(upload)

    def handle_disconnect(self) -> None:
        """Give up on the pending acknowledgements, and probe on the next connection."""
        if self._pending:
            self._abandon_uploads()
        if self._disconnects <= 1:
            self._probe_at = 0.0
            self._probe_pause = 0.0

    def handle_publish_result(self, result: PublishResult) -> None:
        self._disconnects = self._disconnects + 1 if result is PublishResult.OFFLINE else 0
        self.is_refused = result is PublishResult.REFUSED or self._disconnects > 1
        if not result:
            self._abandon_uploads()
        if self._disconnects > 1:  # some brokers close the connection instead of refusing a topic
            pause = min(DISCONNECT_PAUSE_MAX, 4 ** (self._disconnects + 1))
            self._probe_at = self._uptime() + pause

    def _complete(self, upload: PendingUpload) -> None:
        self._pending.remove(upload)
        self.is_hub_answering = self._store.clock.is_known
        if not upload.is_probe:
            self._timeouts = 0
            self._probe_pause = 0.0
        if upload.spooled_until:
            self._backlog_timeouts = 0
            self._store.spool.delete_until(upload.spooled_until)
        self._store.remove(upload.buffered)

    def _abandon_uploads(self) -> None:
        self._budget.charge(sum(sum(e.sizes.values()) for e in self._pending if not e.is_probe))
        self._pending = []
        self._sent_period = None
        self.is_hub_answering = False

    def _probe(self) -> list[bytes]:
        window, every = self._budget.schedule
        self._probe_pause = min(every, max(window / 4, 2 * self._probe_pause))
        self._probe_at = self._uptime() + self._probe_pause
        self._budget.charge(EXCHANGE_BYTES / 2)
        # A hub with a full disk may answer empty batches, so let it prove that it can store.
        sample: list[SeriesWindow] = []
        unsent = self.unsent_windows()
        if self._timeouts > 1:
            record = next((each for each, _ in self._store.spool.read() if each), None)
            sample = self._store.with_corrected_times((unsent or record or [])[-1:], window)
        upload = PendingUpload(sizes={}, sent_at=self._uptime(), is_probe=True)
        return self._encode(
            upload, sample, has_backlog=bool(unsent) or not self._store.spool.is_empty
        )

    def _upload(self, *, can_read: bool, is_scheduled: bool) -> list[bytes]:
        """Send the newest closed windows, together with the oldest records of the spool."""
        store = self._store
        unsent = self.unsent_windows()
        live = unsent[-UPLOAD_WINDOWS_MAX:]
        merged: dict[WindowId, SeriesWindow] = {}
        windows.merge_into(merged, store.with_corrected_times(live, self._budget.schedule.window))
        position = self._read_spool(merged) if can_read else None
        windows.merge_into(merged, self._take_urgent_windows())
        self._is_draining = store.spool.has_records_after(position or store.spool.cursor)
        self._is_draining |= len(unsent) > len(live)
        # An empty batch shows the hub that the sensors are silent, and not the uplink.
        is_overdue = self._uptime() >= self._uploaded_at + self._budget.schedule.every
        is_expected = is_scheduled and self._budget.has_series
        is_expected &= is_overdue or self._sent_period is not None
        if not (merged or position or is_expected):
            return []
        if is_scheduled:
            keys = {each.key for each in merged.values()}
            self._budget.charge(EXCHANGE_BYTES + sum(map(schedule.header_size, keys)))
        upload = PendingUpload(
            sizes={}, sent_at=self._uptime(), is_probe=False, buffered=live, spooled_until=position
        )
        has_backlog = self._is_draining or any(each.buffered for each in self._pending)
        return self._encode(upload, merged.values(), has_backlog=has_backlog)

    def _take_urgent_windows(self) -> list[SeriesWindow]:
        """Return the open windows to send early. They are sent again when they close."""
        closed_at = self._store.clock.now() - self._close_delay
        urgent = [
            each
            for each in self._store.buffer.values()
            if each.key in self._urgent_series and each.end > closed_at and not each.boot
        ]
        self._urgent_series.clear()
        self._budget.charge(sum(schedule.point_size(each.key, each.last) for each in urgent))
        return urgent

    def _read_spool(self, merged: dict[WindowId, SeriesWindow]) -> SpoolPosition | None:
        """Add the oldest records to ``merged``, and return the position after them."""
        count = 0
        position = None
        for record, end in self._store.spool.read():
            position = end
            if record is None:
                self._store.loss = "a record on disk was damaged"
                continue
            seconds = self._budget.schedule.window
            windows.merge_into(merged, self._store.with_corrected_times(record, seconds))
            count += len(record)
            if len(merged) >= UPLOAD_WINDOWS_MAX or count >= UPLOAD_READ_MAX:
                break
        return position

    def _encode(
        self, upload: PendingUpload, sent: Iterable[SeriesWindow], *, has_backlog: bool
    ) -> list[bytes]:
        every = self._budget.schedule.every
        payloads = []
        self._announced_interval = every
        clock = self._store.clock
        at = int(clock.now()) if upload.is_probe and clock.is_known else 0
        packed = list(batches.pack_batches(sent)) or [SeriesBatch(id="", at=at)]
        for batch in packed:
            has_more = has_backlog or batch is not packed[-1]
            batch_id = self._rng.randbytes(4).hex()
            every_s = every if every > batch.for_s else 0
            until = 0 if has_more or upload.is_probe else self.closed_until()
            named = replace(batch, id=batch_id, until=until, every_s=every_s, backlog=has_more)
            named = replace(named, series_max=self._store.series_max)
            payloads.append(msgspec.json.encode(named))
            upload.sizes[batch_id] = len(payloads[-1])
        upload.timeout += sum(upload.sizes.values()) / SLOW_LINK_BYTES_PER_SECOND
        self._pending.append(upload)
        return payloads
