"""Sends queued points by remote write, late ones last, and reports failures and dropped points."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from sqlite3 import Connection

from edge.errors import EdgeError, StoreError, TemporaryError, Unreachable
from edge.health import Kind, Problem, Subject
from edge.util.async_events import wait_for_event
from edge.util.units import HOUR, MINUTE
from hub.intake.writer import StateWriter
from hub.readings.records import SeriesChange
from hub.remote_write import client, outbox, refusals
from hub.remote_write.refusals import Points, Refusal
from hub.settings import Settings

SUBJECT = Subject("remote write")
OUTBOX_SHARE = 1 / 8
"""The part of ``metrics_max_size`` that the outbox may take from the history."""
REQUEST_PAUSE = 0.02
RETRY_DELAY_MIN = 1.0
RETRY_DELAY_MAX = 30.0
RETRY_AFTER_MAX = HOUR
REFUSED_SERIES_LIFETIME = HOUR
"""For this long, refused series share a request, which is not split to find them again."""


class RemoteWriteExporter:
    """Queues the points of every commit from its creation on, if remote write is configured."""

    def __init__(self, writer: StateWriter, settings: Settings) -> None:
        self._writer = writer
        self._settings = settings
        self._due = writer.series.committed
        self._retry_after = 0.0
        self._is_receiver_checked = False
        self._refused_at: dict[int, float] = {}
        """Series ID → when the receiver first refused it."""
        database = writer.series.database
        database.schemas.append(outbox.SCHEMA if settings.remote_write_url else outbox.DROP_TABLES)
        if settings.remote_write_url:
            database.hooks.append(self._queue_points)

    async def run(self, log: Callable[[str], None]) -> None:
        """Export points until cancelled."""
        delay = RETRY_DELAY_MIN
        while self._settings.remote_write_url:
            self._due.clear()
            if problem := await self.export_queued():
                if delay == RETRY_DELAY_MIN:
                    log(problem)
                await asyncio.sleep(max(delay, min(self._retry_after, RETRY_AFTER_MAX)))
                delay = min(2 * delay, RETRY_DELAY_MAX)
            else:
                delay = RETRY_DELAY_MIN
                await wait_for_event(self._due, MINUTE)

    async def export_queued(self) -> str:
        """Send the points that are due; return "" or why some are left."""
        try:
            while await self._export_next(is_late=False) or await self._export_next(is_late=True):
                await self._report("")
        except Exception as error:  # noqa: BLE001 - no receiver may stop the hub
            # The text of an unexpected error may contain a token.
            reason = str(error) if isinstance(error, EdgeError) else type(error).__name__
            problem = f"remote write fails: {reason}"
            self._retry_after = error.retry_after if isinstance(error, TemporaryError) else 0.0
        else:
            problem = ""
        await self._report(problem)
        return problem

    def _queue_points(self, db: Connection, changes: Sequence[SeriesChange]) -> None:
        size = int(self._settings.metrics_max_size * OUTBOX_SHARE)
        outbox.add_points(db, changes, self._writer.clock(), size)

    async def _export_next(self, *, is_late: bool) -> bool:
        """Send the oldest points of a queue; return whether there were any."""
        series = self._writer.series
        now = self._writer.clock()
        series.clock_guard.observe(now, series.uptime())
        if series.clock_guard.has_jumped:
            return False
        read = partial(outbox.oldest_points, now=now, is_late=is_late)
        points = await series.run_in_database(read)
        self._refused_at = {
            number: at
            for number, at in self._refused_at.items()
            if abs(now - at) < REFUSED_SERIES_LIFETIME
        }
        self._is_receiver_checked = False
        refused = [each for each in points if each.series in self._refused_at]
        others = [each for each in points if each.series not in self._refused_at]
        for group in filter(None, (others, refused)):
            await self._deliver(group, is_late=is_late)
        return bool(points)

    async def _deliver(self, points: Points, *, is_late: bool) -> None:
        """Send points to the remote write receiver, and remove them from their queue.

        ``is_late`` selects the queue of the points that reached the hub out of order. A request
        that is permanently refused is split and retried. Only the points that are still refused are
        dropped.
        """
        refusal = await self._post(points)
        now = self._writer.clock()
        if refusal is None:
            await self._remove(points, "", is_late=is_late)
        elif refusals.is_backlog(points, refusal, now, is_late=is_late):
            await self._deliver_backlog(points, refusal, is_late=is_late)
        elif parts := refusals.split_request(points, refusal, self._refused_at.keys()):
            for part in parts:
                await self._deliver(part, is_late=is_late)
        else:
            if refusal.cause == "too-old":
                moved = refusals.move_to_window_ends(points, now)
                if await self._post(list(moved.values())) is None:
                    await self._remove(list(moved), "", is_late=is_late)
                    points = [each for each in points if each not in moved]
            else:
                self._refused_at = {each.series: now for each in points} | self._refused_at
            await self._remove(points, refusal.summary, is_late=is_late)

    async def _deliver_backlog(self, points: Points, refusal: Refusal, *, is_late: bool) -> None:
        """Retry points that the receiver refused as too old, to save those that it still accepts.

        The newest point is sent alone first. If that is too old as well, all are dropped. Otherwise
        the rest is sent in two halves, the older half first.
        """
        *older, newest = points
        second = await self._post([newest]) if older else refusal
        if second and second.cause in refusals.BACKLOG_CAUSES:
            await self._remove(points, refusal.summary, is_late=is_late)
            return
        await self._remove([newest], second.summary if second else "", is_late=is_late)
        middle = len(older) // 2
        for half in filter(None, (older[:middle], older[middle:])):
            await self._deliver(half, is_late=is_late)

    async def _post(self, points: Points) -> Refusal | None:
        post = partial(client.post_points, self._settings, now=self._writer.clock())
        refusal = await asyncio.to_thread(post, [each for each in points if each.key.source])
        # VictoriaMetrics returns 400 for a wrong path too. Then it also refuses an empty request.
        if refusal and not self._is_receiver_checked and await asyncio.to_thread(post, ()):
            raise Unreachable(refusal.summary)
        self._is_receiver_checked = True
        if refusal is None:
            for point in points:
                self._refused_at.pop(point.series, None)
        await asyncio.sleep(REQUEST_PAUSE)
        return refusal

    async def _remove(self, points: Points, refusal: str, *, is_late: bool) -> None:
        def remove(db: Connection) -> None:
            outbox.remove_points(db, points, is_late=is_late)
            if refusal and points:
                outbox.count_dropped(db, len(points), refusal, self._writer.clock())

        await self._writer.series.run_in_database(remove)

    async def _report(self, problem: str) -> None:
        advice = "check the receiver and the remote_write settings in hub.toml; the hub retries"
        self._set_problem(Kind.METRICS_DELAYED, problem, advice)
        with suppress(StoreError):  # the next export reports it
            read = partial(outbox.recent_loss, now=self._writer.clock())
            dropped, reason = await self._writer.series.run_in_database(read)
            summary = f"remote write dropped {dropped} of its points: {reason}" if dropped else ""
            self._set_problem(Kind.METRICS_DROPPED, summary, _advice_for_loss(reason))

    def _set_problem(self, kind: Kind, summary: str, advice: str) -> None:
        problems = self._writer.series.export_problems
        problems.pop(kind, None)
        if summary:
            problems[kind] = Problem(kind, SUBJECT, "warning", summary, advice)


def _advice_for_loss(reason: str) -> str:
    if reason == outbox.FULL:
        return "repair the receiver, or raise metrics_max_size in hub.toml"
    if refusals.TOO_OLD.search(reason) or refusals.OUT_OF_ORDER.search(reason):
        return "set storage.tsdb.out_of_order_time_window to 14d in Prometheus"
    return "see the receiver's log"
