"""Opening times of update windows, with time zones and spread."""

import shutil
import sys
import zoneinfo
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.rollout.shapes import Window
from edge.rollout.windows import began_at, is_open, malformed, opens_next, own_delay, problem
from edge.util.units import DAY

HOUR = 3600.0
NODES = [f"n{index}" for index in range(1, 21)]


def window(opens: str = "0 2 * * *", **changes: Any) -> Window:
    """Return a two-hour window, by default at 02:00 every night."""
    return Window(**{"opens": opens, "lasts": 2 * HOUR, **changes})


def at(text: str) -> float:
    """Return seconds since the epoch of a moment in UTC."""
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def next_of(made: Window, after: str) -> str:
    """Return the next opening in UTC."""
    result = opens_next(made, at(after))
    assert result is not None
    return datetime.fromtimestamp(result, UTC).strftime("%Y-%m-%d %H:%M")


def test_window_includes_its_start_but_not_its_end() -> None:
    night = window()
    moments = ["01:59:59", "02:00:00", "03:59:59", "04:00:00"]
    opened = [is_open(night, at(f"2027-03-01 {each}"), "n1") for each in moments]
    assert opened == [False, True, True, False]


def test_window_may_span_several_days() -> None:
    weekend = window("0 22 * * 5", lasts=2.5 * DAY)
    assert is_open(weekend, at("2027-03-07 23:00"), "n1")
    assert not is_open(weekend, at("2027-03-08 10:00"), "n1")


def test_next_opening_is_in_the_future() -> None:
    assert next_of(window(), "2027-03-01 01:00") == "2027-03-01 02:00"
    assert next_of(window(), "2027-03-01 02:00") == "2027-03-02 02:00"
    assert next_of(window("0 0 29 2 *"), "2027-03-01") == "2028-02-29 00:00"
    assert next_of(window("0 0 29 2 */7"), "2033-01-01") == "2060-02-29 00:00"


def test_window_uses_its_time_zone() -> None:
    assert next_of(window(zone="Europe/Berlin"), "2027-01-01") == "2027-01-01 01:00"


def test_time_skipped_by_dst_still_opens() -> None:
    """On 28 March 2027 in Berlin, the clock jumps from 02:00 to 03:00."""
    night = window("30 2 * * *", zone="Europe/Berlin")
    assert next_of(night, "2027-03-27 12:00") == "2027-03-28 01:30"
    assert next_of(night, "2027-03-28 12:00") == "2027-03-29 00:30"


def test_time_repeated_by_dst_opens_once() -> None:
    """On 31 October 2027 in Berlin, 02:30 occurs twice."""
    night = window("30 2 * * *", lasts=1800.0, zone="Europe/Berlin")
    assert next_of(night, "2027-10-30 12:00") == "2027-10-31 00:30"
    assert next_of(night, "2027-10-31 00:30") == "2027-11-01 01:30"
    assert not is_open(night, at("2027-10-31 01:35"), "n1")


@pytest.mark.parametrize(
    ("opens", "hours", "closes"),
    [
        ("0 22 * * 6", 8, "2027-03-28 04:00"),  # 06:00 in summer time
        ("0 22 * * 6", 8, "2027-10-31 05:00"),  # 06:00 in winter time
        ("0 2 * * 0", 2, "2027-03-28 02:00"),  # it opens late, but still closes at 04:00
        ("0 2 * * 0", 1, "2027-03-28 02:00"),  # the whole window is shifted
        ("30 1 * * 0", 1, "2027-10-31 00:30"),  # the first 02:30
    ],
)
def test_window_closes_by_local_time(opens: str, hours: int, closes: str) -> None:
    night = window(opens, lasts=hours * HOUR, zone="Europe/Berlin")
    assert is_open(night, at(closes) - 1, "n1")
    assert not is_open(night, at(closes), "n1")


@pytest.mark.parametrize("day", ["2027-03-27", "2027-10-30"])
@pytest.mark.parametrize(
    ("opens", "lasts"), [("0 0 * * *", DAY), ("30 2 * * *", DAY), ("0 3 * * *", DAY)]
)
def test_adjoining_windows_have_no_gap_when_the_clocks_change(day, opens, lasts) -> None:
    always = window(opens, lasts=lasts, zone="Europe/Berlin")
    assert all(is_open(always, at(day) + step * 900, "n1") for step in range(3 * 96))


def test_spread_staggers_the_devices() -> None:
    night = window(spread=HOUR)
    delays = sorted(own_delay(night, node) for node in NODES)
    assert len(set(delays)) == len(NODES)
    assert delays[0] < HOUR / 4
    assert HOUR * 3 / 4 < delays[-1] < HOUR
    opened = at("2027-03-01 02:00")
    for node in NODES:
        own = opened + own_delay(night, node)
        assert not is_open(night, own - 1, node)
        assert is_open(night, own + 1, node)


FIELD = st.integers(0, 11)


@given(FIELD, FIELD, st.integers(1, 28) | st.just("*"), st.integers(0, 2 * 365 * 24))
def test_nothing_opens_before_the_next_opening(
    minute: int, hour: int, day: int | str, after: int
) -> None:
    built = window(f"{minute} {hour} {day} * *", zone="America/New_York")
    start = at("2027-01-01") + after * HOUR
    result = opens_next(built, start)
    assert result is not None
    assert began_at(built, result) == result
    steps = int((result - start) // (2 * HOUR - 60))
    ahead = [began_at(built, result - step * (2 * HOUR - 60)) for step in range(1, steps)]
    assert [each for each in ahead if each is not None and each > start] == []


def test_unknown_zone_keeps_the_window_closed() -> None:
    for name in ("Europe/Atlantis", "America", "../../etc/passwd", ""):
        lost = window(zone=name)
        assert not is_open(lost, at("2027-03-01 02:30"), "n1")
        assert opens_next(lost, at("2027-03-01")) is None
        assert problem(lost).startswith(f"unknown time zone {name!r}")
        assert malformed(lost) == ""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"opens": "0 2 * *"}, "cannot read cron expression '0 2 * *': it has 4 fields"),
        ({"opens": "0 0 30 2 *"}, "the window '0 0 30 2 *' never opens: that date does not exist"),
        ({"lasts": 0.0}, "an update window must last from 60 s to 31 days, not 0 s"),
        ({"lasts": 40 * DAY}, "an update window must last from 60 s to 31 days"),
        ({"spread": 2 * HOUR}, "spread (7200 s) must be shorter than what the window lasts"),
    ],
)
def test_invalid_window_is_explained(changes: dict[str, Any], expected: str) -> None:
    result = window(**changes)
    assert malformed(result).startswith(expected)
    assert problem(result) == malformed(result)


def test_valid_window_has_no_problem() -> None:
    assert problem(window()) == ""
    assert problem(window(zone="Asia/Tokyo", spread=HOUR)) == ""


def test_old_zone_name_works_without_tzdata_legacy(tmp_path, monkeypatch) -> None:
    """Debian 13 lists the old names in tzdata.zi, but has no files for them."""
    (tmp_path / "Asia").mkdir()
    for name in ("tzdata.zi", "Asia/Kolkata"):
        shutil.copy(f"/usr/share/zoneinfo/{name}", tmp_path / name)
    monkeypatch.setitem(sys.modules, "tzdata.zoneinfo.Asia", None)  # devices lack this package
    zoneinfo.reset_tzpath([str(tmp_path)])
    try:
        opens = opens_next(window(zone="Asia/Calcutta"), at("2026-01-01T00:00"))
        assert opens == at("2026-01-01T20:30")
        assert problem(window(zone="Asia/Nowhere"))
    finally:
        zoneinfo.reset_tzpath()
