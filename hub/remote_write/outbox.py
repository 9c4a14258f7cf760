"""The tables in ``metrics.db`` with the points that wait for remote write.

A point is late if a newer one of its series reached the hub first. Late points have their own
queue, because Prometheus refuses a whole request for one sample that is out of order.
"""

from collections.abc import Iterator, Sequence
from sqlite3 import Connection

from edge.telemetry.series import SeriesKey
from edge.util.units import DAY
from hub.readings.records import SeriesChange
from hub.readings.tables import BUCKET_SECONDS
from hub.remote_write.encoding import QueuedPoint

SCHEMA = """
CREATE TABLE IF NOT EXISTS remote_write (
    is_late INTEGER, at_ms INTEGER, series INTEGER, low REAL, last REAL, high REAL,
    PRIMARY KEY (is_late, at_ms, series)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS remote_write_status AS
    SELECT 0 AS queued, 0 AS dropped, 0 AS dropped_at, '' AS reason;
"""
DROP_TABLES = "DROP TABLE IF EXISTS remote_write; DROP TABLE IF EXISTS remote_write_status"
POINT_BYTES = 50
POINTS_PER_REQUEST = 1000
FULL = "the outbox is full"
_DROP_OLDEST = """
DELETE FROM remote_write WHERE (is_late, at_ms, series) IN (SELECT * FROM (
    SELECT is_late, at_ms, series FROM remote_write WHERE is_late = 0
    UNION ALL SELECT is_late, at_ms, series FROM remote_write WHERE is_late = 1
    ORDER BY at_ms LIMIT ?
))
"""
_SELECT_OLDEST = """
SELECT at_ms, queue.series, source, sensor, name, queue.low, queue.last, queue.high,
    site, coalesce((points.at + points.seconds) * 1000 - 1, at_ms)
FROM remote_write AS queue LEFT JOIN series ON series.id = queue.series LEFT JOIN points
    ON (bucket, points.series, points.at) = (at_ms / 1000 / ?, queue.series, at_ms / 1000)
WHERE is_late = ? AND at_ms <= ? ORDER BY at_ms LIMIT ?
"""


def add_points(db: Connection, changes: Sequence[SeriesChange], now: float, size: int) -> None:
    """Queue a commit's points, and drop the oldest ones beyond ``size`` bytes."""
    rows = [row for change in changes for row in _to_rows(change, now)]
    if not rows:
        return
    added = db.executemany("INSERT OR IGNORE INTO remote_write VALUES (?, ?, ?, ?, ?, ?)", rows)
    if (excess := _count_queued(db, added.rowcount) - size // POINT_BYTES) > 0:
        db.execute(_DROP_OLDEST, [excess])
        _count_queued(db, -excess)
        count_dropped(db, excess, FULL, now)


def oldest_points(db: Connection, now: float, *, is_late: bool) -> list[QueuedPoint]:
    """Return the points for one request; those of a forgotten series have no source.

    Future points wait for their time, or Prometheus would refuse all live data until then.
    """
    rows = db.execute(_SELECT_OLDEST, (BUCKET_SECONDS, is_late, now * 1000, POINTS_PER_REQUEST))
    return [QueuedPoint(row[0], row[1], SeriesKey(*row[2:5]), row[5:8], *row[8:]) for row in rows]


def remove_points(db: Connection, points: Sequence[QueuedPoint], *, is_late: bool) -> None:
    statement = "DELETE FROM remote_write WHERE (is_late, at_ms, series) = (?, ?, ?)"
    removed = db.executemany(statement, [(is_late, each.at_ms, each.series) for each in points])
    _count_queued(db, -removed.rowcount)


def count_dropped(db: Connection, points: int, reason: str, now: float) -> None:
    total = points + recent_loss(db, now)[0]
    statement = "UPDATE remote_write_status SET (dropped, dropped_at, reason) = (?, ?, ?)"
    db.execute(statement, (total, now, reason))


def recent_loss(db: Connection, now: float) -> tuple[int, str]:
    """Return the number of dropped points and the last reason, until a day after the last drop."""
    query = "SELECT dropped, reason FROM remote_write_status WHERE abs(? - dropped_at) < ?"
    return db.execute(query, (now, DAY)).fetchone() or (0, "")


def _count_queued(db: Connection, change: int) -> int:
    statement = "UPDATE remote_write_status SET queued = queued + ? RETURNING queued"
    return int(db.execute(statement, [change]).fetchall()[0][0])


def _to_rows(change: SeriesChange, now: float) -> Iterator[tuple[float, ...]]:
    newest_before = change.previous.newest.at if change.previous else 0
    for point in change.points:
        if point.is_approximate:
            continue
        at_ms = point.at * 1000
        if point.at in change.updated:
            # A sample cannot be changed, so a correction gets a later time within its window.
            at_ms += 1 + int((now - point.at) * 100) % (point.seconds * 1000 - 1)
        is_late = point.at < newest_before
        yield is_late, at_ms, change.series.id, point.low, point.last, point.high
