"""Reading the history in steps, which may or may not consist of whole buckets."""

import sqlite3
from contextlib import closing
from itertools import groupby

import pytest

from edge.telemetry.series import SeriesPoint
from hub.readings import tables


@pytest.mark.parametrize("step", [300, 600, 900, 7200])
def test_steps_merge_only_the_selected_points(step):
    points = [SeriesPoint(n * 60, 60, -(n % 37), n % 7, 7 + n % 41) for n in range(300)]
    selected = points[3:-4]
    groups = {n: list(group) for n, group in groupby(selected, lambda each: each.at // step)}
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(tables.SCHEMA)
        for point in points:
            tables.insert_point(connection, 1, point)
            tables.insert_point(connection, 2, point._replace(high=999))
        merged = tables.read_points(connection, 1, selected[0].at, points[-4].at, step)
    assert merged == [
        SeriesPoint(n * step, step, min(e.low for e in g), g[-1].last, max(e.high for e in g))
        for n, g in groups.items()
    ]
