"""Draws a counter's increase in each hour or day as bars.

Each series gets a plot of its own. Sites may differ in their time zones, a stack would add a main
meter to its submeters, and bars side by side would not fit 400 days.
"""

from collections.abc import Iterable, Sequence

import msgspec
from msgspec import Struct

from edge.api.series import TotalRow
from edge.util.text_utils import pluralise
from hub.dashboard.parts.chart_axes import TimeAxis, TimeRange, ValueAxis, fit_value_axis
from hub.dashboard.parts.charts import ChartSeries, format_value
from hub.dashboard.parts.times import TimeFormatter
from hub.dashboard.parts.update_marks import UpdateMark
from hub.readings.totals import Calendar

GAP_FRACTION = 0.15
"""The part of a period that stays free on each side of its bar."""
GAPS_UP_TO_BARS = 100
"""More bars touch each other, because a gap of less than a pixel makes stripes."""
HEIGHT_MIN_PERCENT = 1.5
"""Makes a total of 0 visible, unlike a missing one."""
VALUE_INTERVALS_MAX = 3


class BarPlot(Struct, frozen=True, kw_only=True):
    """The bar chart of one counter, as SVG paths in a box of 100 by 100."""

    series: ChartSeries
    zone: str
    measured: str
    estimated: str
    ticks: Sequence[tuple[float, str]]
    time_ticks: Sequence[tuple[float, str]]
    reading: str
    """The counter's current value, or "" if it is stale."""
    summary: str
    hover: str
    """JSON for charts.js: the position and the description of each period."""
    times: TimeAxis
    """The whole hours or days that the plot shows."""
    marks: Sequence[UpdateMark] = ()


def draw_bars(
    series: ChartSeries, totals: Sequence[TotalRow], calendar: Calendar, times: TimeAxis, now: float
) -> BarPlot:
    """Draw a bar for each hour or day that starts within ``times`` and has a total."""
    clock = TimeFormatter(now=now, zone=calendar.zone)
    since = calendar.period_at(times.since - 1)[1]
    until = calendar.period_at(times.until - 1)[1]
    whole = TimeAxis(TimeRange(until - since, times.range.step, times.range.tick), until)
    known = [each for each in totals if each.value is not None]
    axis = fit_value_axis([0.0, *(each.value or 0.0 for each in known)], VALUE_INTERVALS_MAX)
    gap = GAP_FRACTION if len(totals) <= GAPS_UP_TO_BARS else 0.0
    label_shift = times.range.step / 2 if calendar.per == "day" else 0.0
    hover = [
        (round(whole.position((e.start + e.end) / 2), 2), _describe(e, series.unit, calendar, now))
        for e in totals
    ]
    return BarPlot(
        series=series,
        zone=calendar.name,
        measured=_draw_path((each for each in known if not each.is_estimated), whole, axis, gap),
        estimated=_draw_path((each for each in known if each.is_estimated), whole, axis, gap),
        ticks=tuple(axis.ticks(series.unit)) if known else (),
        time_ticks=tuple(whole.ticks(clock, label_shift)),
        reading="" if series.value is None else format_value(series.value, series.unit),
        summary=_summarise(known, series.unit, calendar, now),
        hover=msgspec.json.encode(hover).decode(),
        times=whole,
    )


def _draw_path(totals: Iterable[TotalRow], times: TimeAxis, axis: ValueAxis, gap: float) -> str:
    bars = []
    for total in totals:
        margin = (total.end - total.start) * gap
        left = times.position(total.start + margin)
        right = times.position(total.end - margin)
        top = min(axis.position(total.value or 0.0), 100 - HEIGHT_MIN_PERCENT)
        bars.append(f"M{left:.2f} 100V{top:.1f}H{right:.2f}V100Z")
    return "".join(bars)


def _describe(total: TotalRow, unit: str, calendar: Calendar, now: float) -> str:
    clock = TimeFormatter(now=now, zone=calendar.zone)
    is_day = calendar.per == "day"
    period = clock.short_date(total.start) if is_day else clock.date_and_time(total.start)
    if total.value is None:
        return f"{period}: no data"
    text = f"{period}: {format_value(total.value, unit)}"
    if total.end > now:
        return f"{text} so far"
    return f"{text}, estimated" if total.is_estimated else text


def _summarise(known: Sequence[TotalRow], unit: str, calendar: Calendar, now: float) -> str:
    if not known:
        return ""
    amount = format_value(sum(each.value or 0.0 for each in known), unit)
    is_estimated = any(each.is_estimated and each.end <= now for each in known)
    return f"{'About ' if is_estimated else ''}{amount} in {pluralise(len(known), calendar.per)}"
