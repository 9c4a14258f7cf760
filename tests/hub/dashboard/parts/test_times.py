from datetime import timedelta, timezone

from edge.util.units import DAY
from hub.dashboard.parts import times
from hub.dashboard.parts.times import TimeFormatter
from tests.support.corner_shops import NOW, at

CLOCK = TimeFormatter(now=NOW)


def test_adds_the_date_and_year_only_when_needed() -> None:
    assert CLOCK.short_time(at("14:02")) == "14:02"
    assert CLOCK.short_time(at("14:02") - DAY) == "16 Dec"
    assert CLOCK.short_time(at("14:02") - 365 * DAY) == "17 Dec 2025"
    assert (CLOCK.short_time(0.0), CLOCK.exact_time(0.0)) == ("", "")
    assert CLOCK.exact_time(at("14:02:07") - DAY) == "16 Dec, 14:02:07"
    assert CLOCK.long_date(NOW) == "Thursday, 17 December"


def test_uses_the_time_zone_of_the_hub() -> None:
    clock = TimeFormatter(now=NOW, zone=timezone(timedelta(hours=1)))
    assert clock.short_time(at("14:02")) == "15:02"
    assert clock.iso(at("14:02")) == "2026-12-17T15:02:00"
    assert not clock.is_today(at("14:02") - DAY)


def test_formats_a_duration_in_a_fitting_unit() -> None:
    durations = [48.0, 240.0, 3 * 3600.0, 3 * DAY]
    assert [times.format_duration(e) for e in durations] == ["48 s", "4 min", "3 h", "3 days"]
    assert CLOCK.age(NOW + 5) == "0 s"
