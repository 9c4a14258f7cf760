import re

import pytest

from edge.api.series import SeriesLimit
from edge.telemetry.series import SeriesPoint
from hub.dashboard.parts.chart_axes import RANGES, TimeAxis
from hub.dashboard.parts.charts import Chart, ChartSeries, draw_chart

TIMES = TimeAxis(RANGES["1h"], 3600)


def draw(*points: SeriesPoint, limits: tuple[SeriesLimit, ...] = ()) -> Chart:
    series = ChartSeries(name="a", points=points, gap=900, value=None, limits=limits)
    return draw_chart("temp_c", "", [series], TIMES)


@pytest.mark.parametrize(
    ("low", "high"),
    [
        (0, 0),
        (-18, -18),
        (0.0004, 0.0005),
        (1e6, 1e6 + 0.1),
        (-5e-324, 5e-324),
        (1.7e308, 1.7e308),
        (-1.7e308, 1.7e308),
    ],
)
def test_any_values_fit_an_axis_with_distinct_labels(low: float, high: float) -> None:
    chart = draw(SeriesPoint(0, 60, low, low, high))
    numbers = re.findall(r"[^MLZ ]+", chart.lines[0].band)
    assert all(0 <= float(each) <= 100 for each in numbers)
    assert 2 <= len({label for _, label in chart.ticks}) == len(chart.ticks) <= 8


@pytest.mark.parametrize(("silence", "segments"), [(840, 1), (900, 2)])
def test_line_and_band_break_once_the_value_is_stale(silence: int, segments: int) -> None:
    (line,) = draw(SeriesPoint(0, 60, 1, 1, 1), SeriesPoint(60 + silence, 60, 1, 1, 1)).lines
    assert line.line.count("M") == line.band.count("M") == segments


def test_points_outside_the_period_are_left_out() -> None:
    chart = draw(SeriesPoint(-60, 60, 1, 1, 1), SeriesPoint(3600, 60, 1, 1, 1))
    assert (chart.lines[0].line, chart.ticks) == ("", ())
    assert draw(SeriesPoint(-60, 600, 1, 1, 1)).lines[0].line


def test_limits_lie_on_the_axis_and_their_labels_do_not_overlap() -> None:
    limits = (SeriesLimit(rule="a", above=50, below=0), SeriesLimit(rule="b", above=49))
    chart = draw(SeriesPoint(0, 60, 20, 20, 20), limits=limits)
    assert [bool(label) for _, label in chart.limits] == [True, False, True]
    assert (chart.limits[-1][0], "0") in chart.ticks
