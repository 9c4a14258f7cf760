"""The stored excursions do not depend on the order in which points arrive."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.model.metrics import AlertRule
from edge.telemetry.excursions import ExcursionTracker, matching_limits
from edge.telemetry.series import SeriesKey, SeriesPoint
from hub.readings import excursion_tables, tables
from hub.readings.excursion_tables import ExcursionRecorder, ExcursionReview
from hub.readings.excursion_watch import DeviceUpload
from hub.readings.records import SeriesChange, StoredSeries
from tests.support import builders

KEY = SeriesKey("web/web.1", "f1", "temp_c")
START = 1_800_000_000
VALUES = st.sampled_from([(0, 0, 0), (0, 0, 2), (0, 3, 3), (2, 2, 2), (4, 4, 4), (-2, -2, -2)])


@st.composite
def histories(draw) -> list[SeriesPoint]:
    at = START
    points = []
    steps = st.tuples(st.sampled_from([1, 1, 1, 4, 10, 20, 100]), VALUES)
    for minutes, values in draw(st.lists(steps, min_size=1, max_size=30)):
        at += minutes * 60
        points.append(SeriesPoint(at, 60, *values))
    return points


@pytest.mark.long
@given(histories(), st.sampled_from([0.0, 120.0, 600.0, 1800.0]), st.booleans(), st.data())
def test_any_order_gives_the_excursions_of_the_sorted_points(points, duration, is_backlog, data):
    rule = AlertRule(metric="temp_c", above=1.0, below=-1.0, duration=duration)
    workloads = {KEY.source: builders.workload(alerts={"range": rule})}
    rules = {KEY.source: [(0.0, workloads[KEY.source])]}
    now = points[-1].at + 60
    expected = set()
    for limit in matching_limits(workloads[KEY.source], KEY):
        tracker = ExcursionTracker(limit)
        for point in points:
            tracker.add(point)
        tracker.advance(now)
        expected.update(tracker.excursions)

    def review(upload: DeviceUpload):
        return ExcursionReview(
            rules=rules,
            running={KEY.source: "n1"},
            uploads={"n1": upload},
            receiving_since=0,
            now=now,
        ).run(connection, [series])

    live = data.draw(st.integers(0, len(points)))
    late = data.draw(st.permutations(points[live:] + points[::3]))
    series = None
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(tables.SCHEMA + excursion_tables.SCHEMA)
        for index, point in enumerate(points[:live] + late):
            if tables.merge_point(connection, 1, point):
                previous = series
                newest = max(point, previous.newest) if previous else point
                series = StoredSeries(1, KEY, "n1", "n1", "home", 60, newest)
                backlogs = {KEY: {"n1"}} if is_backlog and index >= live else {}
                change = SeriesChange(series, [point], previous)
                ExcursionRecorder(rules, backlogs, now).record(connection, [change])
                rows = review(DeviceUpload(now))
                final = {e.excursion for e in rows if e.excursion.ended_at and not e.is_incomplete}
                assert not backlogs or final <= expected
        rows = review(DeviceUpload(now, complete_until=now))
    assert {row.excursion for row in rows} == expected
    assert not any(row.is_incomplete for row in rows)
