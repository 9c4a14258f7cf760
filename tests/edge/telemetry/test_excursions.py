"""What counts as an excursion."""

import pytest

from edge.telemetry.excursions import ExcursionTracker, MetricLimit, matches_sensor
from edge.telemetry.series import SeriesPoint

WINDOWS = {"_": (0, 0, 0), "=": (1, 1, 1), "^": (0, 0, 2), "/": (0, 2, 2), "#": (2, 2, 2)}


@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize(
    ("minutes", "curve", "periods"),
    [
        (0, "_=_", []),
        (0, "_^_", [(1, 2)]),
        (0, "_#          ", [(1, 0)]),
        (0, "_#___#_", [(1, 6)]),
        (0, "_#" + "_" * 16 + "#_", [(1, 2), (18, 19)]),
        (3, "_/##^", []),
        (3, "_##/##_", []),
        (3, "_###/#^", [(1, 7)]),
        (3, "_/   _", [(2, 5)]),
        (3, "_#  ", [(1, 0)]),
        (9, "_#         #_", []),
    ],
)
def test_excursions(minutes, curve, periods, sign):
    side = "above" if sign > 0 else "below"
    tracker = ExcursionTracker(MetricLimit("rule", side, sign, minutes * 60, stale_after=300))
    for minute, symbol in enumerate(curve):
        if values := [sign * each for each in WINDOWS.get(symbol, ())]:
            tracker.add(SeriesPoint(minute * 60, 60, min(values), values[1], max(values)))
    tracker.advance(len(curve) * 60)
    assert [(e.began_at / 60, e.ended_at / 60) for e in tracker.excursions] == periods
    assert all(each.peak == 2 * sign for each in tracker.excursions)


def test_a_repeated_excursion_records_its_latest_crossing():
    tracker = ExcursionTracker(MetricLimit("rule", "above", 1, 0, stale_after=300))
    for minute, symbol in enumerate("_#__#__##"):
        tracker.add(SeriesPoint(minute * 60, 60, *WINDOWS[symbol]))
    assert (tracker.active.began_at, tracker.active.repeated_at) == (60, 7 * 60)


def test_only_the_asterisk_is_a_wildcard():
    assert matches_sensor("room [1]/*?", "room [1]/a/b?")
    assert not matches_sensor("room [1]", "room 1")
    assert not matches_sensor("room?", "room1")
