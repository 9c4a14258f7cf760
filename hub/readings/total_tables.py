"""The tables of counters and their daily totals in ``metrics.db``.

A commit only marks from when a counter's days are outdated. They are stored later, and always
before their points expire. Triggers keep the marks, so that an older release keeps them too.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import chain
from sqlite3 import Connection
from typing import NamedTuple

import msgspec

from edge.errors import ConfigError
from edge.names import COUNTER_MAX
from edge.telemetry.metric_units import COUNTER_SUFFIX
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.util import decoding
from edge.util.units import DAY
from hub.readings import increases, tables, totals
from hub.readings.increases import GLITCH_MAX, CounterPoint, DeletedRange, Increase, Reading
from hub.readings.records import StoredSeries
from hub.readings.totals import Calendar, Checkpoint, PeriodTotal

POINTS_PER_QUERY = 2000
READINGS_PER_POINT_MAX = 8
"""A device sends two, but a window may arrive in several parts."""
PROVISIONAL = 2
"""The value of ``estimated_at_reading`` for a provisional checkpoint."""
# A counter outlives its row in `series`. If that is deleted before its newest point has expired,
# an operator has forgotten the series.
# Releases up to 0.6.0 calculate other totals. A counter is in `exact_counters` only while its
# days were last stored by a later release; otherwise they are calculated again.
SCHEMA = f"""
CREATE TABLE IF NOT EXISTS counters (
    id INTEGER PRIMARY KEY, series INTEGER UNIQUE, source TEXT, sensor TEXT, name TEXT,
    outdated_since INTEGER DEFAULT 0, expired_until INTEGER DEFAULT 0, zone TEXT,
    last_node TEXT, last_site TEXT, last_at INTEGER,
    UNIQUE (source, sensor, name)
);
CREATE TABLE IF NOT EXISTS days (
    counter INTEGER REFERENCES counters ON DELETE CASCADE,
    start INTEGER, end INTEGER, zone TEXT, value REAL, estimated INTEGER,
    reading_at INTEGER, reading REAL, value_at_reading REAL, estimated_at_reading INTEGER,
    PRIMARY KEY (counter, start)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS deleted_ranges (
    counter INTEGER REFERENCES counters ON DELETE CASCADE,
    since INTEGER, until INTEGER, new_meter INTEGER,
    PRIMARY KEY (counter, since, until)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS counter_readings (
    bucket INTEGER, series INTEGER, at INTEGER, readings BLOB, PRIMARY KEY (bucket, series, at)
) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS counter_readings_deleted AFTER DELETE ON points BEGIN
    DELETE FROM counter_readings WHERE (bucket, series, at) = (old.bucket, old.series, old.at);
END;
CREATE TABLE IF NOT EXISTS exact_counters (
    counter INTEGER PRIMARY KEY REFERENCES counters ON DELETE CASCADE
);
CREATE TRIGGER IF NOT EXISTS counter_days_stored AFTER UPDATE OF zone ON counters BEGIN
    DELETE FROM exact_counters WHERE counter = new.id;
END;
CREATE TRIGGER IF NOT EXISTS counter_created AFTER INSERT ON series
WHEN new.name GLOB '*{COUNTER_SUFFIX}' BEGIN
    INSERT INTO counters (series, source, sensor, name)
    VALUES (new.id, new.source, new.sensor, new.name)
    ON CONFLICT DO UPDATE SET series = new.id, last_at = NULL;
END;
CREATE TRIGGER IF NOT EXISTS counter_deleted AFTER DELETE ON series BEGIN
    DELETE FROM counters WHERE series = old.id
        AND EXISTS (SELECT 1 FROM points WHERE (bucket, series, at)
            = (old.at / {tables.BUCKET_SECONDS}, old.id, old.at));
    UPDATE counters SET last_node = old.node, last_site = old.site, last_at = old.at
    WHERE series = old.id;
END;
CREATE TRIGGER IF NOT EXISTS counter_point_inserted AFTER INSERT ON points BEGIN
    UPDATE counters SET outdated_since = new.at
    WHERE series = new.series AND (outdated_since IS NULL OR outdated_since > new.at);
END;
CREATE TRIGGER IF NOT EXISTS counter_point_updated AFTER UPDATE ON points BEGIN
    UPDATE counters SET outdated_since = new.at
    WHERE series = new.series AND (outdated_since IS NULL OR outdated_since > new.at);
END;
CREATE TRIGGER IF NOT EXISTS counter_point_deleted AFTER DELETE ON points BEGIN
    UPDATE counters SET expired_until = old.at + old.seconds
    WHERE series = old.series AND expired_until < old.at + old.seconds;
END;
INSERT OR IGNORE INTO counters (series, source, sensor, name)
SELECT id, source, sensor, name FROM series WHERE name GLOB '*{COUNTER_SUFFIX}';
UPDATE counters SET outdated_since = 0 WHERE id NOT IN exact_counters
"""  # noqa: S608 - only constants
_COUNTERS = """
SELECT counters.id, series, coalesce(site, last_site), zone, outdated_since, expired_until
FROM counters LEFT JOIN series ON series.id = series
"""
_DayRow = tuple[int, int, int, str, float, int, int | None, float, float, int]


class Counter(NamedTuple):
    """A counter series, and the time up to which its stored daily totals are valid."""

    id: int
    series: int
    site: str
    zone: str | None
    """The site's time zone when its days were last stored."""
    outdated_since: int | None
    """The start of the oldest point that has changed since then."""
    expired_until: int
    """The end of the newest point that has been deleted."""

    def valid_until(self, calendar: Calendar) -> int:
        if self.zone != calendar.name:
            return 0
        return COUNTER_MAX if self.outdated_since is None else self.outdated_since


def read_counter(connection: Connection, series: int) -> Counter | None:
    row = connection.execute(f"{_COUNTERS} WHERE series = ?", [series]).fetchone()
    return Counter(*row) if row else None


def read_counters(connection: Connection) -> list[Counter]:
    return [Counter(*row) for row in connection.execute(_COUNTERS)]


def has_counter(connection: Connection, key: SeriesKey) -> bool:
    query = "SELECT 1 FROM counters WHERE (source, sensor, name) = (?, ?, ?)"
    return connection.execute(query, key).fetchone() is not None


def add_readings(
    connection: Connection, series: int, point: SeriesPoint, received: Sequence[Reading]
) -> Reading:
    """Store the timed readings of a counter's point, and return the newest one of its window."""
    stored = _read_readings(connection, series, point)
    *earlier, newest = map(Reading._make, sorted(dict([*stored, *received]).items()))
    merged = [*earlier[: READINGS_PER_POINT_MAX - 1], newest]
    if merged != stored:
        encoded = msgspec.json.encode([(at - point.at, value) for at, value in merged])
        row = (point.at // tables.BUCKET_SECONDS, series, point.at, encoded)
        connection.execute("REPLACE INTO counter_readings VALUES (?, ?, ?, ?)", row)
        statement = """
        UPDATE counters SET outdated_since = min(coalesce(outdated_since, :at), :at)
        WHERE series = :series
        """
        connection.execute(statement, {"at": point.at, "series": series})
    return newest


def _read_readings(connection: Connection, series: int, point: SeriesPoint) -> list[Reading]:
    query = "SELECT readings FROM counter_readings WHERE (bucket, series, at) = (?, ?, ?)"
    key = (point.at // tables.BUCKET_SECONDS, series, point.at)
    row = connection.execute(query, key).fetchone()
    pairs = decoding.try_decode(row[0], list[tuple[int, float]]) if row else None
    return [Reading(point.at + offset, value) for offset, value in pairs or ()]


def oldest_outdated_time(connection: Connection) -> int:
    """Return the start of the oldest point that the stored daily totals do not include yet."""
    query = "SELECT coalesce(min(outdated_since), ?) FROM counters"
    return int(connection.execute(query, [COUNTER_MAX]).fetchone()[0])


def read_expired_series(connection: Connection) -> dict[SeriesKey, StoredSeries]:
    """Return the counters whose points have all expired, so that only daily totals are left."""
    query = """
    SELECT series, source, sensor, name, last_node, last_site, last_at FROM counters
    WHERE last_at IS NOT NULL
    """
    expired = {}
    for series, source, sensor, name, node, site, at in connection.execute(query):
        key = SeriesKey(source, sensor, name)
        expired[key] = StoredSeries(series, key, node, node, site, 0, SeriesPoint(at, 0, 0, 0, 0))
    return expired


def read_days(
    connection: Connection, counter: Counter, calendar: Calendar, since: int
) -> Iterator[PeriodTotal]:
    """Yield a counter's daily totals; outdated ones are recalculated, but not stored.

    The result may begin before ``since``, so the caller must filter it.
    """
    resumed = _find_resumable_day(connection, counter, counter.valid_until(calendar))
    query = "SELECT * FROM days WHERE counter = ? AND start >= ? AND start < ?"
    span = (counter.id, since - 2 * DAY, resumed.start if resumed else 0)
    stored = map(_to_total, connection.execute(query, span).fetchall())
    return chain(stored, _calculate_days(connection, counter, calendar, resumed))


def read_hours(
    connection: Connection, counter: Counter, calendar: Calendar, since: int
) -> Iterator[PeriodTotal]:
    """Yield a counter's hourly totals, calculated from the points that have not expired.

    The result may begin before ``since``, so the caller must filter it.
    """
    day = _find_resumable_day(connection, counter, min(since, counter.valid_until(calendar)))
    level = day.checkpoint.reading if day and day.checkpoint else None
    if level and not counter.expired_until <= level.at <= max(since, counter.expired_until):
        level = None
    points = _read_points(connection, counter, level.at if level else counter.expired_until)
    if level is None:
        points = increases.skip_leading_zeros(points, _read_expired_value(connection, counter))
    return totals.sum_periods(_find_increases(connection, counter, points, level), calendar)


def store_days(connection: Connection, counter: Counter, calendar: Calendar) -> int:
    """Recalculate and store a counter's outdated daily totals; return the number of readings."""
    resumed = _find_resumable_day(connection, counter, counter.valid_until(calendar))
    start = resumed.start if resumed else -COUNTER_MAX
    days = list(_calculate_days(connection, counter, calendar, resumed))
    _replace_days(connection, counter, start, days)
    statement = "UPDATE counters SET outdated_since = NULL, zone = ? WHERE id = ?"
    connection.execute(statement, (calendar.name, counter.id))
    connection.execute("INSERT INTO exact_counters VALUES (?)", [counter.id])
    return sum(day.readings for day in days)


def delete_range(
    connection: Connection, counter: Counter, calendar: Calendar, deleted: DeletedRange
) -> None:
    """Delete a counter's points in a range, and correct its daily totals.

    The totals must be up to date. A day cannot be calculated again once its points have begun to
    expire, so its total is deleted. Raises `ConfigError` if the range covers only a part of such a
    day.
    """
    since, until, _ = deleted
    first = next(_read_points(connection, counter, since), None)
    kept_until = since - 1 if first and first.reading.at == since else since
    tables.delete_range(connection, counter.series, since, until)
    statement = "UPDATE counters SET expired_until = ? WHERE id = ?"  # the trigger has moved it
    connection.execute(statement, (counter.expired_until, counter.id))
    connection.execute("REPLACE INTO deleted_ranges VALUES (?, ?, ?, ?)", (counter.id, *deleted))
    oldest = _find_checkpoint(connection, counter, 0) if counter.expired_until else None
    if oldest and oldest.checkpoint and kept_until < oldest.checkpoint.reading.at:
        _delete_whole_days(connection, counter, calendar, deleted, oldest.end)
        if until <= oldest.end:
            return
        # No checkpoint is left before the range, so the days after it start at their first point.
        later = _find_increases(connection, counter, _read_points(connection, counter, until))
        _replace_days(connection, counter, oldest.end, totals.sum_periods(later, calendar))
    else:
        store_days(connection, counter._replace(outdated_since=kept_until), calendar)


def _delete_whole_days(
    connection: Connection, counter: Counter, calendar: Calendar, deleted: DeletedRange, end: int
) -> None:
    """Delete a counter's stored daily totals that overlap ``deleted`` and begin before ``end``.

    The readings of those days have expired, so their totals cannot be recalculated. Raises
    `ConfigError` if ``deleted`` covers only a part of such a day.
    """
    statement = "DELETE FROM days WHERE counter = ? AND end > ? AND start < ? RETURNING start, end"
    values = (counter.id, deleted.since, min(deleted.until, end))
    for day in connection.execute(statement, values).fetchall():
        if day[0] < deleted.since or day[1] > deleted.until:
            first, last = (datetime.fromtimestamp(at, calendar.zone).isoformat() for at in day)
            problem = f"cannot delete a part of the day {first[:10]}: its readings have expired"
            raise ConfigError(f"{problem}; include all of it, from {first} until {last}")


def _replace_days(
    connection: Connection, counter: Counter, start: int, days: Iterable[PeriodTotal]
) -> None:
    rows = [_to_row(counter, day) for day in days]
    connection.execute("DELETE FROM days WHERE counter = ? AND start >= ?", (counter.id, start))
    connection.executemany("REPLACE INTO days VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)


def delete_days(connection: Connection, before: int) -> None:
    """Delete the daily totals that start before a time, and any counters left without data."""
    # Naming the counters makes this one seek for each, instead of a scan of all days.
    statement = "DELETE FROM days WHERE counter IN (SELECT id FROM counters) AND start < ?"
    connection.execute(statement, [before])
    connection.execute("""
        DELETE FROM counters WHERE last_at IS NOT NULL
            AND NOT EXISTS (SELECT 1 FROM days WHERE counter = id)
    """)


def delete_counters(connection: Connection, keys: Iterable[SeriesKey]) -> None:
    connection.executemany("DELETE FROM counters WHERE (source, sensor, name) = (?, ?, ?)", keys)


def _find_resumable_day(connection: Connection, counter: Counter, until: int) -> PeriodTotal | None:
    """Return the stored daily total from which a counter's later totals can be recalculated.

    A stored day has a checkpoint: a reading, with the day's total up to it. This normally picks the
    last checkpoint before ``until``. If the counter falls or jumps soon after it, that reading may
    be a false spike or dip, so an earlier one is used. None means to start at the first point.
    """
    day = _find_checkpoint(connection, counter, until)
    if day is None or day.checkpoint is None:
        return day
    at, value = day.checkpoint.reading
    end = at + GLITCH_MAX
    following = tables.read_points(connection, counter.series, at, end)
    following += tables.read_points(connection, counter.series, end, COUNTER_MAX, limit=1)
    if all(e.last >= value and not increases.is_jump(value, e.last) for e in following):
        return day
    return _find_checkpoint(connection, counter, min(until, at - int(GLITCH_MAX)))


def _find_checkpoint(connection: Connection, counter: Counter, until: int) -> PeriodTotal | None:
    """Return the last stored daily total with a checkpoint before ``until``, or None.

    A checkpoint is a reading with the day's total up to it, from which summing can resume. With
    None, summing starts at the first point. If points after the checkpoint have expired, a later
    checkpoint is used. A point that arrives late for the time before it is then ignored. That loses
    nothing, because the counter's next reading includes the increase.
    """
    days = "SELECT * FROM days WHERE counter = :id AND reading_at"
    is_final = f"estimated_at_reading != {PROVISIONAL}"
    queries = [f"{days} BETWEEN :expired AND :until AND {is_final} ORDER BY start DESC LIMIT 1"]
    if counter.expired_until:
        queries.append(f"{days} >= :expired ORDER BY start LIMIT 1")
        queries.append(f"{days} IS NOT NULL ORDER BY start DESC LIMIT 1")
    values = {"id": counter.id, "expired": counter.expired_until, "until": until}
    for query in queries:
        if row := connection.execute(query, values).fetchone():
            return _to_total(row)
    return None


def _calculate_days(
    connection: Connection, counter: Counter, calendar: Calendar, resumed: PeriodTotal | None
) -> Iterator[PeriodTotal]:
    level = None
    if resumed and resumed.checkpoint:
        level, resumed.value, resumed.is_estimated, _ = resumed.checkpoint
    points = _read_points(connection, counter, level.at if level else 0)
    later = _find_increases(connection, counter, points, level)
    return totals.sum_periods(later, calendar, resumed)


def _find_increases(
    connection: Connection,
    counter: Counter,
    points: Iterable[CounterPoint],
    level: Reading | None = None,
) -> Iterator[Increase]:
    query = "SELECT since, until, new_meter FROM deleted_ranges WHERE counter = ? AND until > ?"
    rows = connection.execute(query, (counter.id, level.at if level else 0))
    ranges = [DeletedRange(*row) for row in rows]
    return increases.mark_deleted(increases.find_increases(points, level), ranges)


def _read_expired_value(connection: Connection, counter: Counter) -> float:
    """Return a counter's last known value from the time whose points have expired, or 0.

    The value comes from the stored daily totals, which each keep one reading.
    """
    query = """
    SELECT reading FROM days WHERE counter = ? AND reading_at <= ? ORDER BY start DESC LIMIT 1
    """
    row = connection.execute(query, (counter.id, counter.expired_until)).fetchone()
    return float(row[0]) if row else 0.0


def _read_points(connection: Connection, counter: Counter, since: int) -> Iterator[CounterPoint]:
    """Yield a counter's points ordered by last reading, as windows can overlap after a failover."""
    while True:
        points = tables.read_points(
            connection, counter.series, since, COUNTER_MAX, limit=POINTS_PER_QUERY
        )
        timed = (
            increases.to_counter_point(each, _read_readings(connection, counter.series, each))
            for each in points
        )
        yield from sorted(timed, key=lambda point: (point.reading.at, -point.last))
        if len(points) < POINTS_PER_QUERY:
            return
        since = points[-1].at + 1


def _to_total(row: _DayRow) -> PeriodTotal:
    _, start, end, zone, value, estimated, at, reading, value_then, estimated_then = row
    total = PeriodTotal(start, end, zone, value, bool(estimated))
    if at is not None:
        flags = (bool(estimated_then), estimated_then == PROVISIONAL)
        total.checkpoint = Checkpoint(Reading(at, reading), value_then, *flags)
    return total


def _to_row(counter: Counter, total: PeriodTotal) -> tuple[object, ...]:
    row = (counter.id, total.start, total.end, total.zone, total.value, total.is_estimated)
    if total.checkpoint is None:
        return (*row, None, None, None, None)
    reading, value, is_estimated, is_provisional = total.checkpoint
    return (*row, *reading, value, PROVISIONAL if is_provisional else is_estimated)
