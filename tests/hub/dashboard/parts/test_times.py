from datetime import timedelta, timezone

from hub.dashboard.parts import times
from hub.dashboard.parts.times import DAY, TimeFormatter
from tests.support.corner_shops import NOW, at

CLOCK = TimeFormatter(now=NOW)


def test_an_instant_is_told_as_short_as_it_can_be() -> None:
    """Of today the time, else the day, else the year as well."""
    assert CLOCK.short_time(at("14:02")) == "14:02"
    assert CLOCK.short_time(at("14:02") - DAY) == "16 Dec"
    assert CLOCK.short_time(at("14:02") - 365 * DAY) == "17 Dec 2025"
    assert (CLOCK.short_time(0.0), CLOCK.exact_time(0.0)) == ("", "")
    assert CLOCK.exact_time(at("14:02:07") - DAY) == "16 Dec, 14:02:07"
    assert CLOCK.long_date(NOW) == "Thursday, 17 December"


def test_time_is_the_hubs() -> None:
    """Whoever looks may be elsewhere."""
    there = TimeFormatter(now=NOW, zone=timezone(timedelta(hours=1)))
    assert there.short_time(at("14:02")) == "15:02"
    assert there.iso(at("14:02")) == "2026-12-17T15:02:00"
    assert not there.is_today(at("14:02") - DAY)


def test_a_stretch_is_told_in_the_unit_people_would_use() -> None:
    """Nobody divides by 3,600."""
    stretches = [48.0, 240.0, 3 * 3600.0, 3 * DAY]
    assert [times.format_duration(e) for e in stretches] == ["48 s", "4 min", "3 h", "3 days"]
    assert CLOCK.age(NOW + 5) == "0 s"
