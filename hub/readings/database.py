"""The file ``metrics.db``: transactions, expiry, and recovery from corruption.

One thread calls all methods. Other threads may read `series`, which a commit replaces.
"""

import shutil
import sqlite3
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from edge.errors import StoreError
from edge.telemetry import crossings
from edge.telemetry.crossings import Crossings
from edge.telemetry.series import READING_LEAD_MAX, SeriesKey, SeriesPoint
from edge.util import files
from edge.util.units import MIB
from hub.readings import site_history, tables, total_tables
from hub.readings.records import CommitResult, ReceivedPoints, SeriesChange, StoredSeries
from hub.store.engines.sqlite import CORRUPTION_ERRORS, remove_database

METRICS_FILE = "metrics.db"
CORRUPT_FILE = "metrics.db.corrupt"
STORED_SERIES_FACTOR = 4
"""Times ``series_max``; it leaves room for renamed sensors and deleted deployments."""
DISK_RESERVE = 64 * MIB
"""Free space that is left to the hub's main database."""
TRIM_POINTS = 20_000
"""Expiry ends its transaction after about this many points, so that reads need not wait."""
SIZE_TOLERANCE = 1.1
"""Up to this multiple of the size limit, points wait until the daily totals include them."""
SQLITE_VERSION_MIN = (3, 35)
"""The first with ``RETURNING``."""
_PRAGMAS = f"""
PRAGMA auto_vacuum = FULL;
PRAGMA journal_mode = WAL;
PRAGMA journal_size_limit = {8 * MIB};
PRAGMA synchronous = FULL;
PRAGMA foreign_keys = ON;
"""

type CommitHook = Callable[[sqlite3.Connection, Sequence[SeriesChange]], None]


class MetricsDatabase:
    """Opens the file at first use. Methods raise `StoreError`, and then have changed nothing."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / METRICS_FILE
        self.schemas = [tables.SCHEMA, total_tables.SCHEMA]
        """SQL scripts that create missing tables."""
        self.hooks: list[CommitHook] = []
        self.series: Mapping[SeriesKey, StoredSeries] = {}
        self._connection: sqlite3.Connection | None = None
        self._applied_schemas = 0

    def corrupt_at(self) -> float:
        """Return when a corrupt file was moved aside, or 0. Any thread may call this."""
        with suppress(OSError):
            return self.path.with_name(CORRUPT_FILE).stat().st_mtime
        return 0.0

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with self._connect() as connection:
                yield connection
        except (sqlite3.Error, OSError) as error:
            if any(word in str(error) for word in (*CORRUPTION_ERRORS, "Could not decode")):
                self._move_aside()
                raise StoreError(f"{self.path} is corrupt; starting a new history") from error
            advice = "check the disk's free space and permissions"
            raise StoreError(f"cannot use {self.path}: {error}; {advice}") from error

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        self._applied_schemas = 0

    def store(self, received: Sequence[ReceivedPoints], now: float) -> CommitResult:
        inserted: Counter[str] = Counter()
        with self.transaction() as connection:
            if shutil.disk_usage(self.path).free < DISK_RESERVE:
                raise StoreError(f"cannot write {self.path}: the disk is almost full; free space")
            series = dict(self.series)
            received = [_normalise_new_name(connection, series, each) for each in received]
            dropped = _create_series(connection, series, received)
            by_series: dict[SeriesKey, list[ReceivedPoints]] = {}
            for new in received:
                if new.key in series:
                    by_series.setdefault(new.key, []).append(new)
            changes = []
            for key, parts in by_series.items():
                change = _store_points(connection, series[key], parts, now, inserted)
                if change.points:
                    changes.append(replace(change, previous=self.series.get(key)))
                series[key] = change.series
            if changes:
                tables.update_series(connection, (each.series for each in changes))
                for hook in self.hooks:
                    hook(connection, changes)
        self.series = series
        return CommitResult(inserted, dropped)

    def lengthen_intervals(self, intervals: Mapping[str, int]) -> None:
        """Apply each device's longer send interval to its series, until their next points."""
        with self.transaction() as connection:
            changed = {
                key: replace(each, send_every=intervals[each.node])
                for key, each in self.series.items()
                if intervals.get(each.node, 0) > each.send_every
            }
            tables.update_series(connection, changed.values())
        if changed:
            self.series = {**self.series, **changed}

    def forget(self, keys: Collection[SeriesKey]) -> None:
        with self.transaction() as connection:
            kept = self._delete_series(connection, lambda each: each.key in keys)
            tables.queue_purge(connection, (e.id for e in self.series.values() if e.key in keys))
            total_tables.delete_counters(connection, keys)
        self.series = kept

    def forget_points(
        self, ids: Collection[int], delete: Callable[[sqlite3.Connection, int], None]
    ) -> None:
        """Delete some points of the series whose IDs are in ``ids``, in one transaction.

        ``delete`` is called with the connection and each series ID, and chooses which points to
        delete. Afterwards, each series' stored newest point is corrected. A series without any
        points left is deleted.
        """
        with self.transaction() as connection:
            for number in ids:
                delete(connection, number)
            remaining = dict(self.series)
            for series in (each for each in self.series.values() if each.id in ids):
                newest = tables.read_last_point(connection, series.id, series.newest.at + 1)
                if newest is None:
                    tables.delete_series(connection, [series.id])
                    del remaining[series.key]
                elif newest != series.newest:
                    # The sensor has not been silent since that point.
                    changed = replace(series, newest=newest, live_until=series.last_seen_at)
                    tables.update_series(connection, [changed])
                    tables.update_live_until(connection, changed)
                    remaining[series.key] = changed
        self.series = remaining

    def trim(self, expired_before: float, max_size: int) -> tuple[int, bool]:
        """Delete the oldest points; return how many had not expired, and whether more must go."""
        deleted = evicted = deleted_before = 0
        with self.transaction() as connection:
            needed_since = total_tables.oldest_outdated_time(connection)
            while deleted < TRIM_POINTS and (end := tables.oldest_bucket_end(connection)):
                size = tables.used_bytes(connection)
                if end > expired_before and size <= max_size:
                    break
                if end > needed_since and size <= max_size * SIZE_TOLERANCE:
                    break
                count = tables.delete_points(connection, end)
                deleted += count
                evicted += count if end > expired_before else 0
                deleted_before = end
            if not deleted:
                return 0, False
            kept = self._delete_series(connection, lambda each: each.newest.at < deleted_before)
        self.series = kept
        return evicted, deleted >= TRIM_POINTS

    def _delete_series(
        self, connection: sqlite3.Connection, matches: Callable[[StoredSeries], bool]
    ) -> dict[SeriesKey, StoredSeries]:
        """Return the remaining series."""
        ids = {each.id for each in self.series.values() if matches(each)}
        tables.delete_series(connection, ids)
        return {key: each for key, each in self.series.items() if each.id not in ids}

    def _connect(self) -> sqlite3.Connection:
        if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
            advice = "run the hub with a Python that has SQLite 3.35 or later"
            raise StoreError(f"cannot use {self.path}: SQLite is too old; {advice}")
        if self._connection is not None and not self.path.exists():
            self._reset()  # commits to a deleted file would be lost
            remove_database(self.path)
        if self._connection is None:
            if not self.path.exists():
                self.path.touch(mode=files.PRIVATE_MODE)
            self._connection = sqlite3.connect(self.path, check_same_thread=False)
        connection = self._connection
        if scripts := self.schemas[self._applied_schemas :]:
            if connection.execute("PRAGMA user_version").fetchone()[0] > tables.FORMAT_VERSION:
                advice = "upgrade the hub, or move the file aside"
                raise StoreError(f"cannot use {self.path}: a newer release wrote it; {advice}")
            connection.executescript(";".join([_PRAGMAS, *scripts]))
            self.series = tables.read_series(connection)
            self._applied_schemas += len(scripts)
        return connection

    def _move_aside(self) -> None:
        self._reset()
        with suppress(OSError):  # the next transaction fails, and tries again
            self.path.replace(self.path.with_name(CORRUPT_FILE)).touch()
            remove_database(self.path)

    def _reset(self) -> None:
        self.close()
        self.series = {}


def _normalise_new_name(
    connection: sqlite3.Connection, series: Mapping[SeriesKey, StoredSeries], new: ReceivedPoints
) -> ReceivedPoints:
    """Return incoming points with their sensor name normalised, unless it is stored as sent.

    An earlier release may have stored a series under the unnormalised name. Renaming it would split
    its history in two, also in Prometheus and Home Assistant.
    """
    if new.key in series or total_tables.has_counter(connection, new.key):
        return new
    return replace(new, key=new.key.normalised())


def _create_series(
    connection: sqlite3.Connection,
    series: dict[SeriesKey, StoredSeries],
    received: Sequence[ReceivedPoints],
) -> list[ReceivedPoints]:
    """Add the unknown series to ``series``; return those beyond their device's limit."""
    if all(each.key in series for each in received):
        return []
    counts = Counter(each.creator for each in series.values())
    for new in received:
        if new.key not in series and counts[new.node] < STORED_SERIES_FACTOR * new.series_max:
            counts[new.node] += 1
            number = tables.insert_series(connection, new.key, new.node)
            series[new.key] = StoredSeries(
                number, new.key, new.node, new.node, new.site, new.send_every, new.points[0]
            )
    return [each for each in received if each.key not in series]


def _store_points(
    connection: sqlite3.Connection,
    series: StoredSeries,
    received: Sequence[ReceivedPoints],
    now: float,
    inserted_by_node: Counter[str],
) -> SeriesChange:
    before = series
    changed: dict[int, SeriesPoint] = {}
    inserted = set()
    crossed: dict[int, Crossings] = {}
    for new in received:
        for point in new.points:
            if readings := new.readings.get(point.at):
                newest_reading = total_tables.add_readings(connection, series.id, point, readings)
                point = point._replace(last=newest_reading.value)  # noqa: PLW2901 - it may be late
            own = crossings.select(new.crossings, point.at, point.at + point.seconds)
            if tables.insert_point(connection, series.id, point):
                inserted.add(point.at)
                inserted_by_node[new.node] += 1
                changed[point.at] = point
                if own:
                    crossed[point.at] = crossings.merge({}, own)
                    tables.write_crossings(connection, series.id, point.at, crossed[point.at])
            elif merged := _merge_point(connection, series.id, point, own):
                changed[point.at], crossed[point.at] = merged
        live = (each.at + each.seconds for each in new.points if each.at not in new.retained)
        last_seen_at = max((series.last_seen_at, *live))
        newest = changed.get(max(new.points).at)
        was_clock_ahead = series.newest.at > now + READING_LEAD_MAX
        if newest and (newest.at >= series.newest.at or was_clock_ahead):
            series = replace(
                series, node=new.node, site=new.site, send_every=new.send_every, newest=newest
            )
        if new.retained or series.live_until:
            is_live = last_seen_at > series.newest.at
            series = replace(series, live_until=0 if is_live else last_seen_at)
            tables.update_live_until(connection, series)
    series = replace(series, site_since=site_history.next_site_since(before, series, received, now))
    if (series.site, series.site_since) != (before.site, before.site_since):
        tables.update_site_since(connection, series)
    updated = frozenset(changed) - inserted
    return SeriesChange(series, sorted(changed.values()), updated=updated, crossings=crossed)


def _merge_point(
    connection: sqlite3.Connection, series: int, point: SeriesPoint, received: Crossings
) -> tuple[SeriesPoint, Crossings] | None:
    """Merge a received point into the stored point of the same series and time window.

    ``received`` has the times within that window at which readings crossed an alert limit. Return
    the merged point and the merged crossings, or None if nothing changed.
    """
    (stored,) = tables.read_points(connection, series, point.at, point.at + 1)
    before = tables.read_crossings(connection, series, point.at, point.at + 1).get(point.at, {})
    after = crossings.update(before, received)
    if received and crossings.newest_time(received) < crossings.newest_time(before):
        point = point._replace(last=stored.last)  # a device has sent it again after a power cut
    merged = tables.merge_point(connection, series, point)
    if after != before:
        tables.write_crossings(connection, series, point.at, after)
    return (merged or stored, after) if merged or after != before else None
