"""Stores excursions in ``metrics.db``, in the same transaction as the points that cause them."""

import math
from collections.abc import Iterable, Mapping, Sequence
from sqlite3 import Connection

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.health import sensors
from edge.health.rows import SeriesExcursion
from edge.telemetry.excursions import REPEAT_INTERVAL, Excursion, ExcursionTracker
from edge.telemetry.series import READING_AGE_MAX, SeriesBatch, SeriesKey
from edge.util import decoding
from hub.readings import tables
from hub.readings.alert_rules import LimitPeriods, RulePeriods, limit_periods
from hub.readings.excursion_watch import DELIVERY_TIME, DeviceUpload, SeriesWatch, StoredExcursion
from hub.readings.records import SeriesChange, StoredSeries

REPLAY_POINTS_MAX = 100_000
"""After this many points, other replays wait for the next review, so that commits can proceed."""
SCHEMA = """
CREATE TABLE IF NOT EXISTS excursion_watches (
    series INTEGER PRIMARY KEY REFERENCES series ON DELETE CASCADE, state BLOB
);
CREATE TABLE IF NOT EXISTS excursions (
    series INTEGER REFERENCES series ON DELETE CASCADE, name TEXT, began_at REAL, ended_at REAL,
    excursion BLOB, notified_until REAL, has_alert INTEGER, PRIMARY KEY (series, name, began_at)
);
CREATE INDEX IF NOT EXISTS excursions_by_end ON excursions (ended_at);
CREATE INDEX IF NOT EXISTS excursions_due ON excursions (series) WHERE notified_until < ended_at;
"""
_SAVE_EXCURSION = """
INSERT INTO excursions VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
    ended_at = excluded.ended_at, excursion = excluded.excursion
WHERE excursion != excluded.excursion
"""
_NOTIFIED_END = """
SELECT has_alert FROM excursions WHERE (series, name, began_at) = (?, ?, ?) AND notified_until >= ?
"""
_CURRENT_EXCURSIONS = """
SELECT series, excursion, notified_until, has_alert FROM excursions WHERE rowid IN (
    SELECT rowid FROM excursions WHERE ended_at = 0 OR ended_at > ?
    UNION ALL SELECT rowid FROM excursions WHERE notified_until < ended_at
) ORDER BY ended_at, series, name
"""


class ExcursionRecorder(Struct):
    """The commit hook."""

    rules: Mapping[str, RulePeriods] = {}
    """The sources that have alert rules."""
    backlogs: dict[SeriesKey, set[str]] = {}
    """Normalised key → the devices that sent its points as part of a backlog."""
    now: float = 0.0

    def prepare(
        self,
        rules: Mapping[str, RulePeriods],
        batches: Iterable[tuple[str, SeriesBatch]],
        now: float,
    ) -> None:
        """Collect on the event loop what `record` needs for these devices' batches."""
        self.now = now
        self.backlogs = {}
        self.rules = rules
        for node, batch in batches:
            for series in batch.series:
                if batch.backlog:
                    self.backlogs.setdefault(series.key.normalised(), set()).add(node)

    def record(self, connection: Connection, changes: Sequence[SeriesChange]) -> None:
        watched = {e.series.id: e for e in changes if e.series.key.source in self.rules}
        query = "SELECT * FROM excursion_watches WHERE series IN (SELECT value FROM json_each(?))"
        states = dict(connection.execute(query, [str(list(watched))]))
        for number, change in watched.items():
            key = change.series.key
            if limits := limit_periods(self.rules[key.source], key):
                state = states.get(number, b"{}")
                watch = _decode_watch(state)
                watch.open_gaps(change, self.backlogs.get(key.normalised(), ()), self.now)
                watch.add_points(change, limits, self.now)
                _save_watch(connection, number, watch, state)


class ExcursionReview(Struct, kw_only=True):
    """The periodic work that needs no new points: holds, replays, and rules that have ended."""

    rules: Mapping[str, RulePeriods]
    running: Mapping[str, str]
    """The sources that have a replica → its device, or ""."""
    uploads: Mapping[str, DeviceUpload]
    receiving_since: float
    now: float
    _replayed: int = 0

    def run(self, connection: Connection, known: Iterable[StoredSeries]) -> list[SeriesExcursion]:
        """Return the excursions that are active, recent or not yet notified."""
        by_id = {each.id: each for each in known}
        watches = {}
        for number, state in connection.execute("SELECT * FROM excursion_watches").fetchall():
            if number in by_id:
                watch = watches[number] = _decode_watch(state)
                self._review(connection, by_id[number], watch)
                _save_watch(connection, number, watch, state)
        expire = (
            "DELETE FROM excursions WHERE ended_at BETWEEN 1 AND ? AND notified_until >= ended_at"
        )
        connection.execute(expire, [self.now - 2 * READING_AGE_MAX])
        rows = []
        current = connection.execute(_CURRENT_EXCURSIONS, [self.now - REPEAT_INTERVAL])
        for number, encoded, notified_until, has_alert in current:
            series = by_id.get(number)
            if series and (excursion := decoding.try_decode(encoded, Excursion)):
                row = SeriesExcursion(
                    series=number,
                    key=series.key,
                    site=series.site,
                    excursion=excursion,
                    notified_until=notified_until,
                    has_alert=bool(has_alert),
                    is_incomplete=number in watches and watches[number].may_change(excursion),
                )
                rows.append(row)
        return rows

    def _review(self, connection: Connection, series: StoredSeries, watch: SeriesWatch) -> None:
        limits = limit_periods(self.rules.get(series.key.source, ()), series.key)
        watch.close_gaps(self.uploads, self.now, self.receiving_since)
        if watch.changed and not watch.is_waiting and self._replayed < REPLAY_POINTS_MAX:
            for name, periods in limits.items():
                self._replay(connection, series, watch, name, periods)
            watch.changed = None
        for name, tracker in tuple(watch.trackers.items()):
            if name not in limits or not (limits[name][-1][1] or watch.changed):
                del watch.trackers[name]
                _close_removed_limit(connection, series.id, tracker)
        owner = self.running.get(series.key.source) or series.node
        has_moved = owner != series.node and bool(watch.trackers)
        watch.moved_at = (watch.moved_at or self.now) if has_moved else 0.0
        if series.key.source in self.running:
            watch.advance(series, self._silent_until(series, watch, owner), limits)
        else:
            watch.interrupt(series, self.uploads.get(series.node, DeviceUpload()))
        for tracker in watch.trackers.values():
            self._record_resolution(connection, series, tracker)

    def _silent_until(self, series: StoredSeries, watch: SeriesWatch, owner: str) -> float:
        """Return the time up to which a series is known to have had no newer reading; 0 if unknown.

        ``owner`` is the device that now runs the series' replica. Its uploads state up to when they
        are complete. That device may stay offline, so the hub stops waiting for it once the last
        value has become stale and the upload is overdue.
        """
        upload = self.uploads.get(owner, DeviceUpload())
        former = self.uploads.get(series.node, DeviceUpload())
        if former.has_backlog and self.now < former.delivered_by(0, 0, self.receiving_since):
            return 0.0
        send_every = max(series.send_every, upload.send_every)
        # A device of release 0.4.0 sends no empty batches before its first reading.
        until = max(upload.complete_until, former.complete_until - send_every - DELIVERY_TIME)
        stale_at = max((e.known_until(may_hold=True) for e in watch.trackers.values()), default=0)
        due_at = max(stale_at, upload.received_at)
        is_overdue = self.now >= upload.delivered_by(due_at, send_every, self.receiving_since)
        return max(until, stale_at) if is_overdue else until

    def _record_resolution(
        self, connection: Connection, series: StoredSeries, tracker: ExcursionTracker
    ) -> None:
        """Record that an excursion's alert has resolved, so the next one starts afresh."""
        if not tracker.excursions or tracker.excursions[-1].ended_at <= tracker.resolved_at:
            return
        last = tracker.excursions[-1]
        identity = (series.id, last.limit.name, last.began_at)
        if notified := connection.execute(_NOTIFIED_END, (*identity, last.ended_at)).fetchone():
            (has_alert,) = notified
            if not has_alert or last.is_interrupted or sensors.has_recovered(last, self.now):
                tracker.resolved_at = last.ended_at

    def _replay(
        self,
        connection: Connection,
        series: StoredSeries,
        watch: SeriesWatch,
        name: str,
        periods: LimitPeriods,
    ) -> None:
        delete = "DELETE FROM excursions WHERE series = ? AND name = ? RETURNING *"
        stored = [
            StoredExcursion(excursion, until, bool(has_alert))
            for *_, encoded, until, has_alert in connection.execute(delete, (series.id, name))
            if (excursion := decoding.try_decode(encoded, Excursion))
        ]
        stored.sort(key=lambda each: each.excursion.began_at)
        since = watch.replay_start(periods, series.newest.seconds, stored)
        points = tables.read_points(connection, series.id, since, series.newest.at + 1)
        self._replayed += len(points)
        crossings = tables.read_crossings(connection, series.id, since, series.newest.at + 1)
        _save_excursions(connection, series.id, watch.replay(periods, points, crossings, stored))


def oldest_unreported_time(connection: Connection) -> float:
    """Return from when points must outlast the retention, for a replay or a notification."""
    states = connection.execute("SELECT state FROM excursion_watches")
    ranges = filter(None, (_decode_watch(state).changed for (state,) in states))
    due = connection.execute("SELECT began_at FROM excursions WHERE notified_until < ended_at")
    return float(min((each[0] for each in (*ranges, *due)), default=math.inf))


def mark_notified(connection: Connection, rows: Iterable[SeriesExcursion]) -> None:
    connection.executemany(
        "UPDATE excursions SET notified_until = ?, has_alert = ?"
        " WHERE series = ? AND name = ? AND began_at = ?",
        [
            (e.notified_until, e.has_alert, e.series, e.excursion.limit.name, e.excursion.began_at)
            for e in rows
        ],
    )


def _close_removed_limit(connection: Connection, series: int, tracker: ExcursionTracker) -> None:
    """Cancel the active excursion, but keep it as finished if it is yet to be notified."""
    cancel = "DELETE FROM excursions WHERE series = ? AND name = ? AND ended_at = 0 RETURNING *"
    rows = connection.execute(cancel, (series, tracker.limit.name)).fetchall()
    active = tracker.active
    if not active or not tracker.newest or any(notified for *_, notified, _ in rows):
        return
    if active.last_at > active.began_at:  # a single window may be the tail of a cancelled one
        ended = replace(active, ended_at=active.last_at + tracker.newest.seconds)
        _save_excursions(connection, series, [StoredExcursion(ended)])


def _decode_watch(state: bytes) -> SeriesWatch:
    return decoding.try_decode(state, SeriesWatch) or SeriesWatch()


def _save_watch(connection: Connection, series: int, watch: SeriesWatch, before: bytes) -> None:
    if msgspec.json.encode(watch) == before:
        return
    for tracker in watch.trackers.values():
        _save_excursions(connection, series, map(StoredExcursion, tracker.excursions))
    watch.compact()
    if watch == SeriesWatch():
        connection.execute("DELETE FROM excursion_watches WHERE series = ?", [series])
    else:
        state = msgspec.json.encode(watch)
        connection.execute("REPLACE INTO excursion_watches VALUES (?, ?)", (series, state))


def _save_excursions(connection: Connection, series: int, rows: Iterable[StoredExcursion]) -> None:
    """Add or update excursions. An existing one keeps its record of notifications."""
    for row in rows:
        new = row.excursion
        values = (series, new.limit.name, new.began_at, new.ended_at, msgspec.json.encode(new))
        connection.execute(_SAVE_EXCURSION, (*values, row.notified_until, row.has_alert))
