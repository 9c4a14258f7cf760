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
from hub.dashboard.parts.charts import ChartSeries, format_exact_value, format_value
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
LISTED_DAYS = 7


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
    days: Sequence[tuple[str, str]]
    """The date and the total of the newest days; empty if the bars are hours."""
    hover: str
    """JSON for charts.js: the position and the description of each period."""
    times: TimeAxis
    """The whole hours or days that the plot shows."""
    marks: Sequence[UpdateMark] = ()


def draw_bars(  # noqa: PLR0913 - the last one is optional
    series: ChartSeries,
    totals: Sequence[TotalRow],
    calendar: Calendar,
    times: TimeAxis,
    now: float,
    *,
    highest: float = 0.0,
) -> BarPlot:
    """Draw a bar for each hour or day that starts within ``times`` and has a total.

    The value axis reaches at least ``highest``, so that several plots can share a scale.
    """
    clock = TimeFormatter(now=now, zone=calendar.zone)
    since = calendar.period_at(times.since - 1)[1]
    until = calendar.period_at(times.until - 1)[1]
    whole = TimeAxis(TimeRange(until - since, times.range.step, times.range.tick), until)
    known = [each for each in totals if each.value is not None]
    axis = fit_value_axis(
        [0.0, highest, *(each.value or 0.0 for each in known)], VALUE_INTERVALS_MAX
    )
    gap = GAP_FRACTION if len(totals) <= GAPS_UP_TO_BARS else 0.0
    label_shift = times.range.step / 2 if calendar.per == "day" else 0.0
    hover = [
        (round(whole.position((e.start + e.end) / 2), 2), _describe(e, series.unit, calendar, now))
        for e in totals
    ]
    listed = known[-LISTED_DAYS:] if calendar.per == "day" else []
    return BarPlot(
        series=series,
        zone=calendar.name,
        measured=_draw_path((each for each in known if not each.is_estimated), whole, axis, gap),
        estimated=_draw_path((each for each in known if each.is_estimated), whole, axis, gap),
        ticks=tuple(axis.ticks(series.unit)) if known else (),
        time_ticks=tuple(whole.ticks(clock, label_shift)),
        reading="" if series.value is None else format_exact_value(series.value, series.unit),
        summary=_summarise(known, series.unit, calendar, now),
        days=[(clock.short_date(e.start), _format_total(e, series.unit, now)) for e in listed],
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
    return f"{period}: {'no data' if total.value is None else _format_total(total, unit, now)}"


def _format_total(total: TotalRow, unit: str, now: float) -> str:
    if total.end > now:
        return f"{format_value(total.value, unit)} so far"
    if total.is_estimated:
        return f"{format_value(total.value, unit)}, estimated"
    return format_exact_value(total.value, unit)


def _summarise(known: Sequence[TotalRow], unit: str, calendar: Calendar, now: float) -> str:
    """Return the sum of the periods that have ended, or else the current period's total."""
    ended = [each for each in known if each.end <= now]
    if not ended:
        return _format_total(known[-1], unit, now) if known else ""
    amount = sum(each.value or 0.0 for each in ended)
    periods = pluralise(len(ended), calendar.per)
    if any(each.is_estimated for each in ended):
        return f"About {format_value(amount, unit)} in {periods}"
    return f"{format_exact_value(amount, unit)} in {periods}"
