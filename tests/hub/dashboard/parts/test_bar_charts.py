import json
import re
from datetime import UTC, datetime

import pytest

from edge.api.series import TotalRow
from hub.dashboard.parts.bar_charts import draw_bars
from hub.dashboard.parts.chart_axes import TimeAxis, TimeRange
from hub.dashboard.parts.charts import ChartSeries
from hub.readings.time_zones import load_calendar

DAY = 86_400
NOW = int(datetime(2026, 10, 27, 12, tzinfo=UTC).timestamp())
CALENDAR = load_calendar("day", "Europe/Berlin")
SERIES = ChartSeries(name="main", unit="kWh", points=(), gap=900, value=None)


def draw(*values, estimated=()):
    """Draw the days that end with today."""
    times = TimeAxis(TimeRange(len(values) * DAY, DAY, DAY), NOW)
    totals = []
    for index, value in enumerate(values):
        start, end = CALENDAR.period_at(NOW - (len(values) - 1 - index) * DAY)
        flag = index in estimated
        totals.append(TotalRow(start=start, end=end, zone="", value=value, is_estimated=flag))
    return draw_bars(SERIES, totals, CALENDAR, times, NOW)


def bars(path):
    """Return the middle and the height of each bar."""
    corners = re.findall(r"M([\d.]+) 100V([\d.]+)H([\d.]+)", path)
    return [((float(a) + float(b)) / 2, 100 - float(top)) for a, top, b in corners]


def test_missing_days_are_blank_but_zero_and_estimates_are_drawn():
    plot = draw(20, None, 0, 10, 5, estimated={3})
    measured = bars(plot.measured)
    ((position, height),) = bars(plot.estimated)
    assert [x // 20 for x, _ in measured] == [0, 2, 4]
    assert 0 < measured[1][1] < 2
    assert (position // 20, height) == (3, pytest.approx(measured[0][1] / 2, abs=0.1))
    assert re.findall(r"\d+", plot.summary) == ["30", "3"]  # today has not ended


def test_labels_and_hover_name_the_local_day_of_each_bar():
    plot = draw(1, 2, 3, 4)
    middles = pytest.approx([x for x, _ in bars(plot.measured)], abs=0.6)
    hover = json.loads(plot.hover)
    days = [f"{day} Oct" for day in range(24, 28)]
    assert [x for x, _ in plot.time_ticks] == middles
    assert [x for x, _ in hover] == middles
    assert (
        [label for _, label in plot.time_ticks] == [e.partition(":")[0] for _, e in hover] == days
    )


def test_a_counter_without_totals_has_no_axis():
    plot = draw(None, None)
    assert not any((plot.ticks, plot.measured, plot.estimated, plot.summary))
