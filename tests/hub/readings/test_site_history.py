"""Which points of a series a site may see, with a real database."""

import sqlite3
from contextlib import closing

import pytest

from edge.telemetry.series import SeriesKey, SeriesPoint
from hub.readings.database import MetricsDatabase
from hub.readings.records import ReceivedPoints
from hub.readings.site_history import readable_since

KEY = SeriesKey("app/meter@n1", "main", "power_w")


@pytest.fixture
def database(tmp_path):
    with closing(MetricsDatabase(tmp_path)) as opened:
        store(opened, "north", 600, now=660)
        store(opened, "north", 660, now=720)
        yield opened


def store(database, site, at, *, now, key=KEY, **changes):
    points = [SeriesPoint(at, 60, 1, 1, 1)]
    received = ReceivedPoints(
        key=key, node="n1", site=site, send_every=60, points=points, **changes
    )
    database.store([received], now)


def starts(database, key=KEY):
    """Return from when north and south may read, after a restart of the hub."""
    database.close()
    with database.transaction():
        return [readable_since(database.series[key], site) for site in ("north", "south")]


def test_a_moved_device_shows_nothing_until_it_has_measured_at_its_new_site(database):
    assert starts(database) == [660, None]
    store(database, "south", 720, now=2000)  # its backlog
    store(database, "south", 1980, now=2040)  # this window began before the arrival
    store(database, "south", 2040, now=2100, retained=frozenset({2040}))
    assert starts(database) == [None, None]
    store(database, "south", 2100, now=2160)
    assert starts(database) == [None, 2000]


def test_late_points_from_a_former_site_move_the_start(database):
    store(database, "south", 720, now=780)
    store(database, "south", 1200, now=1260)
    store(database, "north", 900, now=1300)
    assert starts(database) == [None, 960]


def test_a_clock_that_went_back_uncovers_nothing(database):
    store(database, "south", 720, now=100)
    store(database, "south", 780, now=160)
    assert starts(database) == [None, 780]


def test_a_move_that_an_older_release_stored_hides_the_history(database):
    with closing(sqlite3.connect(database.path)) as older, older:
        older.execute("UPDATE series SET site = 'south'")
    assert starts(database) == [None, None]


def test_a_device_that_has_never_moved_shows_its_whole_history_until_it_does(database):
    key = KEY._replace(sensor="other")
    store(database, "north", 60, now=720, key=key, has_never_moved=True)
    assert starts(database, key) == [1, None]
    store(database, "south", 120, now=780, key=key)
    store(database, "north", 180, now=840, key=key, has_never_moved=True)
    store(database, "north", 840, now=900, key=key, has_never_moved=True)
    assert starts(database, key) == [840, None]


def test_a_per_site_source_shows_its_whole_history(database):
    key = KEY._replace(source="app/meter~north")
    store(database, "north", 60, now=720, key=key)
    assert starts(database, key) == [0, None]
