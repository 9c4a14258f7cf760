"""Empties the outbox, live points first, and reports a failing receiver and dropped points."""

import asyncio
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from sqlite3 import Connection

from edge.async_events import wait_for_event
from edge.errors import EdgeError, StoreError
from edge.health import Kind, Problem, Subject
from edge.units import MINUTE
from hub.intake.writer import StateWriter
from hub.remote_write import client, outbox
from hub.remote_write.encoding import QueuedPoint
from hub.series.records import SeriesChange
from hub.settings import Settings

SUBJECT = Subject("remote write")
OUTBOX_SHARE = 1 / 8
"""The part of ``metrics_max_size`` that the outbox may take from the history."""
REQUEST_PAUSE = 0.02
RETRY_DELAY_MIN = 1.0
RETRY_DELAY_MAX = 30.0
TOO_OLD = re.compile(r"too.old|out.of.bounds")
TOO_LATE = re.compile(rf"{TOO_OLD.pattern}|out.of.order")


class RemoteWriteExporter:
    """Queues the points of every commit from its creation on, if remote write is configured."""

    def __init__(self, writer: StateWriter, settings: Settings) -> None:
        self._writer = writer
        self._settings = settings
        self._due = writer.series.committed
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
                await asyncio.sleep(delay)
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
        if points := await series.run_in_database(read):
            await self._deliver(points, is_late=is_late)
        return bool(points)

    async def _deliver(self, points: Sequence[QueuedPoint], *, is_late: bool) -> str:
        """Send points, and split a refused request to save the good ones; return its refusal."""
        known = [each for each in points if each.key.source]
        refusal = await asyncio.to_thread(client.post_points, self._settings, known)
        await asyncio.sleep(REQUEST_PAUSE)
        if not refusal or len(points) == 1:
            await self._remove(points, refusal, is_late=is_late)
            return refusal
        too_old = TOO_LATE if is_late else TOO_OLD
        if too_old.search(refusal):
            # If even the newest is too old, do not spend two requests on each point of a backlog.
            *points, newest = points
            if too_old.search(await self._deliver([newest], is_late=is_late)):
                await self._remove(points, refusal, is_late=is_late)
                return refusal
        middle = len(points) // 2
        for half in filter(None, (points[:middle], points[middle:])):
            await self._deliver(half, is_late=is_late)
        return refusal

    async def _remove(self, points: Sequence[QueuedPoint], refusal: str, *, is_late: bool) -> None:
        def remove(db: Connection) -> None:
            outbox.remove_points(db, points, is_late=is_late)
            if refusal:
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
    if TOO_LATE.search(reason):
        return "set storage.tsdb.out_of_order_time_window to 14d in Prometheus"
    return "see the receiver's log"
