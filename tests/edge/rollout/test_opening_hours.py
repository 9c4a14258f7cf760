"""When a site is closed, and whether an update window can reach it."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from edge.model import Hours
from edge.rollout import opening_hours
from edge.rollout.shapes import Window
from edge.util.units import HOUR

CLINIC = Hours(opens="0 7 * * 1-6", lasts=13 * HOUR, zone="Europe/Berlin")


def at(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(CLINIC.zone)).timestamp()


@pytest.mark.parametrize(
    ("time", "opening"),
    [
        ("2027-01-15 06:59:59", "2027-01-15 07:00"),
        ("2027-01-15 07:00", None),
        ("2027-01-15 19:59:59", None),
        ("2027-01-15 20:00", "2027-01-16 07:00"),
        ("2027-01-16 20:00", "2027-01-18 07:00"),
        ("2027-03-27 20:00", "2027-03-29 07:00"),  # the clocks go forward on that Sunday
        ("2027-10-30 20:00", "2027-11-01 07:00"),
    ],
)
def test_a_site_is_closed_until_its_next_opening_in_local_time(time, opening):
    closure = opening_hours.find_closure(CLINIC, at(time))
    assert (closure and closure.opens_at) == (opening and at(opening))


def test_a_site_is_excused_for_a_quarter_of_an_hour_after_its_opening():
    assert opening_hours.find_excuse(CLINIC, at("2027-01-15 07:14:59"))
    assert not opening_hours.find_excuse(CLINIC, at("2027-01-15 07:15"))
    short_break = Hours(opens="0 7,13 * * *", lasts=6 * HOUR - 300, zone=CLINIC.zone)
    assert opening_hours.find_excuse(short_break, at("2027-01-15 13:01"))
    no_break = Hours(opens="0 7 * * *", lasts=24 * HOUR, zone=CLINIC.zone)
    assert not opening_hours.find_excuse(no_break, at("2027-01-15 07:01"))


@pytest.mark.parametrize(
    "hours",
    [
        None,
        Hours(opens="0 7 * * *", lasts=HOUR, zone="Nowhere/Land"),
        Hours(opens="seven", lasts=HOUR),
        Hours(opens="0 7 30 2 *", lasts=HOUR),
    ],
)
def test_hours_that_cannot_be_evaluated_hide_no_outage(hours):
    assert opening_hours.find_closure(hours, at("2027-01-15 03:00")) is None


@pytest.mark.parametrize(
    ("opens", "zone", "expected"),
    [
        ("0 2 * * *", CLINIC.zone, False),
        ("0 5 * * *", CLINIC.zone, False),
        ("1 5 * * *", CLINIC.zone, True),
        ("0 12 * * 0", CLINIC.zone, False),
        ("0 12 1 * *", CLINIC.zone, True),
        ("0 2 * * *", "America/Los_Angeles", True),
    ],
)
def test_an_update_window_must_overlap_the_hours(opens, zone, expected):
    window = Window(opens=opens, lasts=2 * HOUR, zone=zone)
    assert opening_hours.is_ever_open_in(CLINIC, window, at("2027-01-15 12:00")) == expected
