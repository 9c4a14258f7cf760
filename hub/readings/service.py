"""Receives batches of application metrics, commits them, and only then acknowledges them."""

import asyncio
import math
import sqlite3
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from edge.api.series import Period, SeriesRow, TotalRow
from edge.errors import StoreError
from edge.health import Kind, Problem
from edge.telemetry.series import (
    BATCH_MAX_BYTES,
    READING_AGE_MAX,
    SeriesBatch,
    SeriesKey,
    SeriesPoint,
    StoredBatches,
)
from edge.util import decoding
from edge.util.async_events import wait_for_event
from edge.util.rate_limit import RateLimit
from edge.util.units import DAY, HOUR, MINUTE
from hub.fleet.rate_limits import RateLimiter
from hub.readings import excursion_tables, tables, time_zones, total_rollup, total_tables
from hub.readings.admission import BatchValidator, RecentSites
from hub.readings.alert_rules import RevisionHistory, RuleLookup, SeriesAlerts
from hub.readings.batch_queue import BATCHES_PER_DEVICE_MAX, COMMIT_BYTES, BatchQueue
from hub.readings.clock import ClockGuard
from hub.readings.database import MetricsDatabase
from hub.readings.excursion_watch import DeviceUpload
from hub.readings.increases import DeletedRange
from hub.readings.problems import IntakeIncidents
from hub.readings.records import RowCache
from hub.settings import DEFAULT_METRICS_MAX_SIZE, DEFAULT_METRICS_RETENTION
from hub.store.state import FleetView, HubState

PROBE_RATE_LIMIT = RateLimit(burst=100.0, per_second=2.0)
BACKLOG_BATCH_COST = 10
"""Points charged for a batch that causes an immediate commit, even if it stores nothing."""
COMMIT_PAUSE_MIN = 0.02
COMMIT_DELAY_MAX = 10.0
COMMIT_DELAY_PER_SERIES = 0.0025
"""A large fleet shares commits, because each rewrites much of the newest bucket."""
STARTUP_GRACE = 5 * MINUTE
PURGED_SERIES_MAX = 20
"""In one minute. Each purge may rewrite thousands of pages, and commits wait for it."""
ROLLUP_TIME_MAX = 3.0
"""Seconds in each minute for storing daily totals, during which commits wait."""


class SeriesService:
    """The history of application metrics, as the event loop uses it."""

    def __init__(
        self,
        folder: Path,
        get_state: Callable[[], HubState],
        clock: Callable[[], float],
        get_metadata: Callable[[str], str],
    ) -> None:
        self.database = MetricsDatabase(folder)
        self.retention = DEFAULT_METRICS_RETENTION
        self.max_size = DEFAULT_METRICS_MAX_SIZE
        self.clock_guard = ClockGuard()
        self.uptime = clock
        """Returns seconds that never jump, once `open` has been called."""
        self.committed = asyncio.Event()
        """Set after each commit; remote write clears it."""
        self.answers: dict[str, list[str]] = {}
        """Device name → the IDs of the batches to acknowledge."""
        self.answers_due = asyncio.Event()
        self.incidents = IntakeIncidents()
        self.export_problems: dict[Kind, Problem] = {}
        self.uploads: dict[str, DeviceUpload] = {}
        """By device name."""
        self.revisions: RevisionHistory = {}
        self._intervals: dict[str, int] = {}
        self._excursions = excursion_tables.ExcursionRecorder()
        self.database.schemas.append(excursion_tables.SCHEMA)
        self.database.hooks.append(self._excursions.record)
        self._rollup = total_rollup.TotalsRollup(self.zone)
        self._alerts = SeriesAlerts()
        self._get_state = get_state
        self._get_metadata = get_metadata
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="metrics")
        self._queue = BatchQueue()
        self._limiter = RateLimiter(PROBE_RATE_LIMIT)
        self._rows = RowCache()
        self._sites = RecentSites()
        self._saved: dict[str, bytes] | None = None
        self._errors: dict[str, str] = {}
        self._started_at = clock()
        self._has_batches = asyncio.Event()
        self._has_backlog = asyncio.Event()

    def rows(self, view: FleetView, now: float) -> Sequence[SeriesRow]:
        """Return all series by source, sensor and metric; the same object until one changes."""
        return self._rows.rows(self.database.series, view, now)

    def set_alerts(self, alerts: SeriesAlerts) -> None:
        """Set the limits and alert states that `rows` returns."""
        if alerts != self._alerts:
            self._alerts = alerts
            self._rows = RowCache(alerts.annotate)

    async def points(
        self, series: int, since: float, until: float, step: int = 0, limit: int = -1
    ) -> list[SeriesPoint]:
        """See `tables.read_points`; raise `StoreError`."""
        return await self.run_in_database(
            lambda db: tables.read_points(db, series, since, until, step, limit=limit)
        )

    def zone(self, site: str) -> str:
        """Return the name of a site's time zone."""
        stored = self._get_metadata(time_zones.TIME_ZONES_DB_KEY)
        return time_zones.zone_of(self._get_state().ledger, stored, site)

    def build_answer(self, node: str, ids: tuple[str, ...]) -> StoredBatches:
        """Return the message that acknowledges a device's batches."""
        now = self._clock()
        ledger = self._get_state().ledger
        site = ledger.site_of(ledger.names[node]) if node in ledger.names else ""
        zone = time_zones.load_calendar("day", self.zone(site)).zone
        offset = datetime.fromtimestamp(now, zone).utcoffset()
        seconds = int(offset.total_seconds()) if offset else 0
        return StoredBatches(ids=ids, now=round(now, 2), utc_offset=seconds)

    async def totals(
        self, series: int, per: Period, since: float, until: float, limit: int | None = None
    ) -> list[TotalRow]:
        """Return a counter's hourly or daily totals for [since, until); raise `StoreError`.

        They end with the current period. If ``since`` is 0, they begin with the first reading.
        """
        now = self._clock()
        end = math.ceil(min(until, now))
        oldest = now - total_rollup.days_kept(self.retention) * DAY
        start = math.ceil(min(max(since, oldest), end)) if since else 0
        read = partial(self._rollup.read, series=series, per=per, span=(start, end), limit=limit)
        return await self.run_in_database(read)

    async def expired_rows(self, view: FleetView, now: float) -> Sequence[SeriesRow]:
        """Return the counters whose points have expired, so that only daily totals are left."""
        expired = await self.run_in_database(total_tables.read_expired_series)
        return RowCache().rows(expired, view, now)

    async def run_in_database[ResultT](
        self, function: Callable[[sqlite3.Connection], ResultT]
    ) -> ResultT:
        """Run a function in one transaction on the database thread; raise `StoreError`."""

        def run() -> ResultT:
            with self.database.transaction() as connection:
                return function(connection)

        return await self._run_in_thread(run)

    async def apply_intervals(self) -> None:
        await self._run_in_thread(partial(self.database.lengthen_intervals, dict(self._intervals)))

    async def forget(self, rows: Iterable[SeriesRow]) -> None:
        keys = {SeriesKey(row.source, row.sensor, row.metric) for row in rows}
        await self._run_in_thread(partial(self.database.forget, keys))

    async def forget_range(self, rows: Iterable[SeriesRow], deleted: DeletedRange) -> None:
        """Delete the points in a range, and correct the totals; see `total_tables.delete_range`."""
        delete = partial(self._rollup.delete_range, deleted=deleted)
        ids = {row.id for row in rows}
        await self._run_in_thread(partial(self.database.forget_points, ids, delete))

    @property
    def failure(self) -> str:
        """Return why no batch can be acknowledged, or ""."""
        if self.clock_guard.has_jumped:
            return "its clock has jumped"
        return next(iter(self._errors.values()), "")

    def receive(self, node: str, payload: bytes) -> str:
        """Queue an enrolled device's batch, or answer its probe; return "" or why not."""
        now = self._observe_clock()
        is_small = len(payload) <= BATCH_MAX_BYTES
        batch = decoding.try_decode(payload, SeriesBatch) if is_small else None
        if batch is None:
            self.incidents.hold(node, "unreadable", now)
            return "malformed"
        if self.clock_guard.has_jumped and not (batch.backlog and batch.series):
            offsets = (point[0] for series in batch.series for point in series.points)
            self.clock_guard.confirm(now, batch.at + max(offsets, default=0) + batch.for_s)
        if batch.interval:  # in the order of arrival: an empty batch overtakes the queue
            self._intervals[node] = batch.interval
        if not batch.series:
            upload = self.uploads.get(node, DeviceUpload())
            if batch.until:
                upload = DeviceUpload(now, complete_until=min(batch.until, now + MINUTE))
            self.uploads[node] = replace(upload, send_every=batch.interval)
            if not self._limiter.take(node, self.uptime()):
                return "too-many"
            self._acknowledge(node, batch)
            return ""
        if not self._queue.add(node, payload, self.uptime()):
            self.incidents.hold(node, "rate-limit", now)
            return "too-many"
        self._has_batches.set()
        if batch.backlog or self._queue.size >= COMMIT_BYTES:
            self._has_backlog.set()
        return ""

    async def open(self, retention: float, max_size: int) -> None:
        """Load the series. The hub starts even if that fails; `run` tries again."""
        self.retention = retention
        self.max_size = max_size
        self.uptime = partial(time.clock_gettime, time.CLOCK_BOOTTIME)  # noqa: TID251 - a shell
        self._started_at = self.uptime()
        with suppress(StoreError):
            await self.load()

    def close(self) -> None:
        self._thread.shutdown()
        self.database.close()

    async def run(self, log: Callable[[str], None]) -> None:
        """Commit and expire points until cancelled, for at most half of the time."""
        maintained_at = -MINUTE
        while True:
            started_at = self.uptime()
            steps = [self.commit] if self._queue.size else []
            if started_at - maintained_at >= MINUTE:
                maintained_at = started_at
                steps.append(self.maintain)
            for step in steps:
                try:
                    await step()
                    self._errors.pop(step.__name__, None)
                except Exception as error:  # noqa: BLE001 - a device's data must not stop the hub
                    text = str(error) if isinstance(error, StoreError) else repr(error)
                    if text not in self._errors.values():
                        log(f"application metrics: {text}")
                    self._errors[step.__name__] = text
            await asyncio.sleep(min(max(self.uptime() - started_at, COMMIT_PAUSE_MIN), 1.0))
            if await wait_for_event(self._has_batches, MINUTE):
                delay = len(self.database.series) * COMMIT_DELAY_PER_SERIES
                await wait_for_event(self._has_backlog, min(delay, COMMIT_DELAY_MAX))

    async def commit(self) -> None:
        """Store the next queued batches. After a `StoreError`, their devices send them again."""
        batches = [(n, msgspec.json.decode(p, type=SeriesBatch)) for n, p in self._queue.take()]
        if not self._queue.size:
            self._has_batches.clear()
            self._has_backlog.clear()
        await self.load()
        now = self._observe_clock()
        reached = self.clock_guard.reached
        is_starting = self.uptime() - self._started_at < STARTUP_GRACE
        validator = BatchValidator(
            state=self._get_state(),
            sites=self._sites,
            now=now,
            # Alerts and remote write also need the backlog that is older than the retention.
            oldest=max(min(now, reached) - self.retention - READING_AGE_MAX, 0),
            is_unsettled=is_starting or now < reached - DAY,
        )
        verdicts = [validator.check(node, batch) for node, batch in batches]
        accepted = [each for verdict in verdicts for each in verdict.accepted]
        nodes = {each.key.source: each.node for each in accepted}
        rules = RuleLookup(validator.state, self.revisions).observe(nodes, now)
        self._excursions.prepare(rules, batches, now)
        result = await self._run_in_thread(partial(self.database.store, accepted, now))
        for excess in result.dropped:
            self.incidents.drop(excess.node, "too-many-series", len(excess.points), now)
        for (node, batch), verdict in zip(batches, verdicts, strict=True):
            cost = result.inserted.pop(node, 0) + BACKLOG_BATCH_COST * batch.backlog
            self._queue.charge(node, cost, batch.allowed_series, self.max_size, self.uptime())
            until = 0 if verdict.hold else min(batch.until, now + MINUTE)
            self.uploads[node] = DeviceUpload(now, batch.backlog, until, batch.interval)
            if verdict.hold:
                self.incidents.hold(node, verdict.hold, now)
            elif self._acknowledge(node, batch):
                for reason, count in verdict.dropped.items():
                    self.incidents.drop(node, reason, count, now)
        self.committed.set()

    async def maintain(self) -> None:
        """Apply the retention and the size limit, and save what a restart needs."""
        await self.load()
        now = self._observe_clock()
        for _ in range(PURGED_SERIES_MAX):
            if not await self.run_in_database(tables.purge_next_series):
                break
        expiry_time = min(now, self.clock_guard.reached)
        await self._store_totals(now)
        needed_since = await self.run_in_database(excursion_tables.oldest_unreported_time)
        expired_before = min(expiry_time - self.retention, needed_since)
        trim = partial(self.database.trim, expired_before, self.max_size)
        has_more = True
        while has_more:
            evicted, has_more = await self._run_in_thread(trim)
            self.incidents.drop("", "size-limit", evicted, now)
        first_day = expiry_time // DAY - total_rollup.days_kept(self.retention)
        await self.run_in_database(partial(self._rollup.expire, before=int(first_day * DAY)))
        self._sites.refresh(self._get_state(), expiry_time)
        await self.save()

    async def _store_totals(self, now: float) -> None:
        due = await self.run_in_database(partial(self._rollup.list_due, now=now))
        deadline = self.uptime() + ROLLUP_TIME_MAX
        while due and self.uptime() < deadline:
            await self.run_in_database(partial(self._rollup.store_next, due=due))

    async def save(self) -> None:
        """Store what a restart needs, if it has changed since `load`; raise `StoreError`."""
        values = {
            "revisions": msgspec.json.encode(self.revisions),
            "sites": msgspec.json.encode(self._sites),
            "reached": msgspec.json.encode(self.clock_guard.reached // HOUR * HOUR),
        }
        if values != self._saved:
            await self.run_in_database(partial(tables.write_intake_state, values=values))
            self._saved = values

    async def load(self) -> None:
        if self._saved is not None:
            return
        saved = self._saved = await self.run_in_database(tables.read_intake_state)
        self._sites = decoding.try_decode(saved.get("sites", b""), RecentSites) or self._sites
        self.revisions |= decoding.try_decode(saved.get("revisions", b""), RevisionHistory) or {}
        if reached := decoding.try_decode(saved.get("reached", b""), float):
            self.clock_guard.reached = reached

    def _observe_clock(self) -> float:
        now = self._clock()
        self.clock_guard.observe(now, self.uptime())
        return now

    def _acknowledge(self, node: str, batch: SeriesBatch) -> bool:
        """Queue an answer, unless the device might learn a wrong time from it."""
        if self.clock_guard.has_jumped:
            return False
        self.answers[node] = [*self.answers.get(node, ()), batch.id][-BATCHES_PER_DEVICE_MAX:]
        self.answers_due.set()
        if not batch.backlog:
            self.incidents.held.pop(node, None)
        return True

    async def _run_in_thread[ResultT](self, function: Callable[[], ResultT]) -> ResultT:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function)
