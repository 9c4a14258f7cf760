"""The tables of ``metrics.db`` and their SQL statements.

Points are ordered by ten-minute bucket first. A commit therefore writes a few adjacent pages
instead of one for each series, and expiry deletes one range.
"""

from collections.abc import Iterable, Mapping
from sqlite3 import Connection

import msgspec

from edge.telemetry.crossings import Crossings
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.util import decoding
from hub.readings.records import StoredSeries

BUCKET_SECONDS = 600
FORMAT_VERSION = 1
SCHEMA = f"""
CREATE TABLE IF NOT EXISTS series (
    id INTEGER PRIMARY KEY AUTOINCREMENT, source TEXT, sensor TEXT, name TEXT,
    creator TEXT, node TEXT, site TEXT, send_every INTEGER,
    at INTEGER, seconds INTEGER, low REAL, last REAL, high REAL, approximate INTEGER
);
CREATE TABLE IF NOT EXISTS points (
    bucket INTEGER, series INTEGER,
    at INTEGER, seconds INTEGER, low REAL, last REAL, high REAL, approximate INTEGER,
    PRIMARY KEY (bucket, series, at)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS retained (
    id INTEGER PRIMARY KEY REFERENCES series ON DELETE CASCADE, at INTEGER, live_until INTEGER
);
CREATE TABLE IF NOT EXISTS arrivals (
    id INTEGER PRIMARY KEY REFERENCES series ON DELETE CASCADE, site TEXT, since INTEGER
);
CREATE TABLE IF NOT EXISTS crossings (
    series INTEGER REFERENCES series ON DELETE CASCADE, at INTEGER, crossings BLOB,
    PRIMARY KEY (series, at)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS crossings_by_time ON crossings (at);
CREATE TABLE IF NOT EXISTS intake (key TEXT PRIMARY KEY, value BLOB);
CREATE TABLE IF NOT EXISTS forgotten (series INTEGER PRIMARY KEY);
PRAGMA user_version = {FORMAT_VERSION};
"""
_MERGE_POINT = """
INSERT INTO points VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
    seconds = max(seconds, excluded.seconds), low = min(low, excluded.low), last = excluded.last,
    high = max(high, excluded.high), approximate = min(approximate, excluded.approximate)
WHERE excluded.seconds > seconds OR excluded.low < low OR excluded.last != last
    OR excluded.high > high OR excluded.approximate < approximate
RETURNING at, seconds, low, last, high, approximate
"""
_BUCKETS = """
WITH RECURSIVE buckets(number) AS (
    SELECT max(:since / :bucket, (SELECT min(bucket) FROM points))
    UNION ALL SELECT number + 1 FROM buckets
    WHERE number < min(:until / :bucket, (SELECT max(bucket) FROM points))
),
"""
# CROSS JOIN makes the buckets the outer loop: one seek for each, and rows in the order of time.
_SELECTED_POINTS = """
selected AS (
    SELECT at, seconds, low, last, high, approximate FROM buckets CROSS JOIN points
    WHERE bucket = number AND series = :series AND at >= :since AND at < :until
)
"""
# Merging each bucket follows the primary key, and leaves a tenth of the rows to sort into steps.
_SELECTED_BUCKETS = """
selected(at, seconds, low, high, approximate) AS (
    SELECT max(at), max(seconds), min(low), max(high), max(approximate) FROM points
    WHERE bucket IN buckets AND series = :series AND at >= :since AND at < :until GROUP BY bucket
)
"""
_PURGE_POINTS = """
WITH RECURSIVE buckets(number) AS (
    SELECT min(bucket) FROM points
    UNION ALL SELECT (SELECT min(bucket) FROM points WHERE bucket > number)
    FROM buckets WHERE number IS NOT NULL
)
DELETE FROM points WHERE bucket IN buckets AND series = ?
"""
# An older release leaves the joined tables alone, so a row is valid only for its time or site.
_ALL_SERIES = """
SELECT * FROM series LEFT JOIN retained USING (id, at) LEFT JOIN arrivals USING (id, site)
"""
_EACH_POINT = "SELECT * FROM selected LIMIT :limit"
_LAST_POINT = "SELECT * FROM selected ORDER BY at DESC LIMIT 1"
_DELETE_POINTS = """
selected AS (SELECT number FROM buckets)
DELETE FROM points WHERE bucket IN selected AND series = :series AND at >= :since AND at < :until
"""
_EACH_STEP = """
SELECT start, max(:step, widest), lowest, last, highest, is_approximate FROM (
    SELECT at / :step * :step AS start, max(at) AS newest, max(seconds) AS widest,
        min(low) AS lowest, max(high) AS highest, max(approximate) AS is_approximate
    FROM selected GROUP BY start
) CROSS JOIN points WHERE bucket = newest / :bucket AND series = :series AND at = newest
ORDER BY start LIMIT :limit
"""


def read_points(  # noqa: PLR0913 - the last two are optional
    connection: Connection,
    series: int,
    since: float,
    until: float,
    step: int = 0,
    *,
    limit: int = -1,
) -> list[SeriesPoint]:
    """Return the points that start in [since, until), oldest first, merged to one per ``step``."""
    span = {"since": int(since), "until": -int(-until // 1), "step": int(step)}
    values = {"series": series, "bucket": BUCKET_SECONDS, "limit": limit, **span}
    selected = _SELECTED_BUCKETS if step and step % BUCKET_SECONDS == 0 else _SELECTED_POINTS
    query = _BUCKETS + selected + (_EACH_STEP if step else _EACH_POINT)
    return [_to_point(row) for row in connection.execute(query, values)]


def insert_point(connection: Connection, series: int, point: SeriesPoint) -> bool:
    """Return False, and change nothing, if the window has a point already."""
    statement = "INSERT OR IGNORE INTO points VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
    return connection.execute(statement, (point.at // BUCKET_SECONDS, series, *point)).rowcount > 0


def merge_point(connection: Connection, series: int, point: SeriesPoint) -> SeriesPoint | None:
    """Store a point, keeping its window's extremes; return the result, or None if unchanged."""
    rows = connection.execute(_MERGE_POINT, (point.at // BUCKET_SECONDS, series, *point)).fetchall()
    return _to_point(rows[0]) if rows else None


def read_crossings(
    connection: Connection, series: int, since: float, until: float
) -> dict[int, Crossings]:
    """Return when a series' readings crossed alert limits, keyed by the start time of each point.

    Only the points that start in [since, until) are included.
    """
    query = "SELECT at, crossings FROM crossings WHERE series = ? AND at >= ? AND at < ?"
    rows = connection.execute(query, (series, since, until))
    return {at: decoding.try_decode(encoded, Crossings) or {} for at, encoded in rows}


def write_crossings(connection: Connection, series: int, at: int, crossings: Crossings) -> None:
    row = (series, at, msgspec.json.encode(crossings))
    connection.execute("REPLACE INTO crossings VALUES (?, ?, ?)", row)


def read_series(connection: Connection) -> dict[SeriesKey, StoredSeries]:
    series = {}
    for row in connection.execute(_ALL_SERIES):
        key = SeriesKey(*row[1:4])
        creator, node, site, send_every = row[4:8]
        newest = _to_point(row[8:14])
        live_until = row[14] or 0
        site_since = row[15] or 0
        series[key] = StoredSeries(
            row[0], key, creator, node, site, send_every, newest, live_until, site_since
        )
    return series


def insert_series(connection: Connection, key: SeriesKey, creator: str) -> int:
    """Return the ID of a new series, which `update_series` must complete."""
    statement = "INSERT INTO series (source, sensor, name, creator) VALUES (?, ?, ?, ?)"
    return connection.execute(statement, (*key, creator)).lastrowid or 0


def update_series(connection: Connection, series: Iterable[StoredSeries]) -> None:
    connection.executemany(
        "UPDATE series SET (node, site, send_every, at, seconds, low, last, high, approximate)"
        " = (?, ?, ?, ?, ?, ?, ?, ?, ?) WHERE id = ?",
        [(each.node, each.site, each.send_every, *each.newest, each.id) for each in series],
    )


def update_live_until(connection: Connection, series: StoredSeries) -> None:
    row = (series.id, series.newest.at, series.live_until)
    connection.execute("REPLACE INTO retained VALUES (?, ?, ?)", row)


def update_site_since(connection: Connection, series: StoredSeries) -> None:
    row = (series.id, series.site, series.site_since)
    connection.execute("REPLACE INTO arrivals VALUES (?, ?, ?)", row)


def delete_series(connection: Connection, ids: Iterable[int]) -> None:
    """Delete series. Their points are spread over the whole file, and stay until purged."""
    connection.executemany("DELETE FROM series WHERE id = ?", [(each,) for each in ids])


def queue_purge(connection: Connection, ids: Iterable[int]) -> None:
    connection.executemany("INSERT INTO forgotten VALUES (?)", [(each,) for each in ids])


def purge_next_series(connection: Connection) -> bool:
    """Delete the points of one forgotten series; return False if there is none."""
    (series,) = connection.execute("SELECT min(series) FROM forgotten").fetchone()
    if series is not None:
        connection.execute("DELETE FROM forgotten WHERE series = ?", [series])
        connection.execute(_PURGE_POINTS, [series])
    return series is not None


def oldest_bucket_end(connection: Connection) -> int | None:
    (bucket,) = connection.execute("SELECT min(bucket) FROM points").fetchone()
    return None if bucket is None else (bucket + 1) * BUCKET_SECONDS


def delete_points(connection: Connection, before: int) -> int:
    connection.execute("DELETE FROM crossings WHERE at < ?", [before])
    statement = "DELETE FROM points WHERE bucket < ?"
    return connection.execute(statement, [before // BUCKET_SECONDS]).rowcount


def delete_range(connection: Connection, series: int, since: int, until: int) -> None:
    """Delete the points of a series that start in [since, until)."""
    values = {"series": series, "bucket": BUCKET_SECONDS, "since": since, "until": until}
    statement = "DELETE FROM crossings WHERE series = :series AND at >= :since AND at < :until"
    connection.execute(statement, values)
    connection.execute(_BUCKETS + _DELETE_POINTS, values)


def read_last_point(connection: Connection, series: int, until: int) -> SeriesPoint | None:
    """Return the newest point of a series that starts before a time."""
    values = {"series": series, "bucket": BUCKET_SECONDS, "since": 0, "until": until}
    query = _BUCKETS + _SELECTED_POINTS + _LAST_POINT
    row = connection.execute(query, values).fetchone()
    return _to_point(row) if row else None


def used_bytes(connection: Connection) -> int:
    pages, free, size = (
        int(connection.execute(f"PRAGMA {name}").fetchone()[0])
        for name in ("page_count", "freelist_count", "page_size")
    )
    return (pages - free) * size


def read_intake_state(connection: Connection) -> dict[str, bytes]:
    return dict(connection.execute("SELECT key, value FROM intake"))


def write_intake_state(connection: Connection, values: Mapping[str, bytes]) -> None:
    connection.executemany("REPLACE INTO intake VALUES (?, ?)", values.items())


def _to_point(row: tuple[int, int, float, float, float, int]) -> SeriesPoint:
    at, seconds, low, last, high, approximate = row
    return SeriesPoint(at, seconds, float(low), float(last), float(high), bool(approximate))
