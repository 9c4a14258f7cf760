"""The records of the metrics database, and the API rows made from them."""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from edge.api.series import SeriesRow
from edge.model.metrics import DEFAULT_STALE_AFTER
from edge.telemetry import sources
from edge.telemetry.crossings import Crossings
from edge.telemetry.series import (
    DEFAULT_SERIES_MAX,
    READING_LEAD_MAX,
    SeriesKey,
    SeriesPoint,
    hold_time,
)
from hub.readings.increases import Reading
from hub.store.state import FleetView


class ReceivedPoints(Struct, frozen=True, kw_only=True, gc=False):
    """The valid points of one series in a device's batch; there is at least one."""

    key: SeriesKey
    node: str
    site: str
    send_every: int
    points: Sequence[SeriesPoint]
    retained: frozenset[int] = frozenset()
    """The times of the points that come only from retained MQTT messages."""
    crossings: Crossings = {}
    readings: Mapping[int, Sequence[Reading]] = {}
    """The start of a counter's point → its readings with known times, oldest first."""
    has_never_moved: bool = False
    """Whether the source is bound to a device whose name has only ever been at this site."""
    series_max: int = DEFAULT_SERIES_MAX


class StoredSeries(Struct, frozen=True, gc=False):
    """A series with its newest point, and the device that sent that point."""

    id: int
    key: SeriesKey
    creator: str
    """The device against whose limit the series counts."""
    node: str
    site: str
    send_every: int
    newest: SeriesPoint
    live_until: int = 0
    """If the newest point is from a retained message, the end of the newest one that is not."""
    site_since: int = 0
    """From when all its points are from ``site``; 0 if unknown, and for a per-site source."""

    @property
    def last_seen_at(self) -> int:
        return self.live_until or self.newest.at + self.newest.seconds


class SeriesChange(Struct, frozen=True, gc=False):
    """The new or changed points of a series in one commit, as stored, oldest first."""

    series: StoredSeries
    points: Sequence[SeriesPoint]
    previous: StoredSeries | None = None
    """The series before this commit; None if it is new."""
    updated: frozenset[int] = frozenset()
    """The times of the points that an earlier commit had stored with other values."""
    crossings: Mapping[int, Crossings] = {}
    """By the time of their point."""


class CommitResult(Struct, frozen=True):
    """What one commit did with the points of each device."""

    inserted: Counter[str]
    """The number of new points, by device name."""
    dropped: Sequence[ReceivedPoints]
    """The points that would have given a device too many series."""


class RowCache:
    """Rebuilds the rows only after a commit or a deploy, or when a value goes stale."""

    def __init__(self, annotate: Callable[[SeriesRow], SeriesRow] = lambda row: row) -> None:
        self._annotate = annotate
        self._series: Mapping[SeriesKey, StoredSeries] = {}
        self._stale_after: dict[tuple[str, str], float] = {}
        self._deleted: set[str] = set()
        self._rows: tuple[SeriesRow, ...] = ()
        self._valid_from = math.inf
        self._valid_until = 0.0

    def rows(
        self, series: Mapping[SeriesKey, StoredSeries], view: FleetView, now: float
    ) -> tuple[SeriesRow, ...]:
        if not series:
            return ()
        stale_after = {
            (name, workload.name): workload.stale_after
            for name, deployment in view.targets.deployments.items()
            for workload in deployment.workloads
        }
        deleted = view.ledger.deleted_at.keys() - view.ledger.deployments.keys()
        has_same_settings = stale_after == self._stale_after and deleted == self._deleted
        is_current = self._valid_from <= now <= self._valid_until
        if not (series is self._series and has_same_settings and is_current):
            self._series = series
            self._stale_after = stale_after
            self._deleted = deleted
            self._valid_from = now
            self._valid_until = math.inf
            self._rows = tuple(
                self._annotate(self._build_row(series[key], now)) for key in sorted(series)
            )
        return self._rows

    def _build_row(self, series: StoredSeries, now: float) -> SeriesRow:
        source, sensor, metric = series.key
        point = series.newest
        deployment, workload = sources.split_source(source)
        configured = self._stale_after.get((deployment, workload), DEFAULT_STALE_AFTER)
        stale_after = hold_time(configured, point.seconds)
        # The device may be holding newer points until its next batch.
        stale_at = point.at + stale_after + series.send_every
        is_recent = point.at - READING_LEAD_MAX <= now <= stale_at
        is_current = is_recent and deployment not in self._deleted
        if is_current:
            self._valid_until = min(self._valid_until, stale_at)
        return SeriesRow(
            id=series.id,
            deployment=deployment,
            source=source,
            sensor=sensor,
            metric=metric,
            site=series.site,
            node=series.node,
            at=point.at,
            window=point.seconds,
            send_every=series.send_every,
            stale_after=stale_after,
            value=point.last if is_current else None,
            low=point.low if is_current else None,
            high=point.high if is_current else None,
            state="ok" if is_current else "stale",
        )
