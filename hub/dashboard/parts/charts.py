"""Draws time series as an SVG chart with axes, limits and a legend. Only hover needs a script."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

import msgspec
from msgspec import Struct

from edge.api.series import SeriesLimit
from edge.telemetry.series import SeriesPoint
from hub.dashboard.model.badges import Badge
from hub.dashboard.parts.chart_axes import TimeAxis, ValueAxis, fit_value_axis
from hub.dashboard.parts.update_marks import UpdateMark

LABEL_HEIGHT_PERCENT = 8
WHOLE_NUMBERS_FROM = 1e5
EXPONENTS_FROM = 1e12


class ChartSeries(Struct, frozen=True, kw_only=True):
    """A series to draw."""

    site: str = ""
    name: str
    source: str = ""
    unit: str = ""
    points: Sequence[SeriesPoint]
    gap: float
    """The line breaks after this many seconds without a point."""
    value: float | None
    """The current value, or None if it is stale."""
    limits: Sequence[SeriesLimit] = ()
    state: str = ""
    badge: Badge = "offline"
    """That of ``state``."""
    age: str = ""
    """The age of the current value, unless it is recent."""


class ChartLine(Struct, frozen=True, kw_only=True):
    """A series as SVG paths in a box of 100 by 100, and its values for the legend."""

    series: ChartSeries
    line: str
    band: str
    ends: str
    """A dot on each side of a gap, which also makes a single point visible."""
    values: Sequence[str]
    """The current value, and the minimum and maximum in the chart's period."""
    hover: str
    """JSON for charts.js, with one array for each point."""


class Chart(Struct, frozen=True, kw_only=True):
    """The chart of one metric."""

    name: str
    subtitle: str
    lines: Sequence[ChartLine]
    ticks: Sequence[tuple[float, str]]
    limits: Sequence[tuple[float, str]]
    marks: Sequence[UpdateMark] = ()


def draw_chart(
    name: str,
    subtitle: str,
    series: Sequence[ChartSeries],
    times: TimeAxis,
    include: Sequence[float] = (),
) -> Chart:
    """Draw a chart whose value axis covers the points, the limits and ``include``."""
    visible = [
        [point for point in each.points if times.since - point.seconds < point.at < times.until]
        for each in series
    ]
    limits = dict(_limit_labels(series))
    extremes = [value for points in visible for e in points for value in (e.low, e.high)]
    axis = fit_value_axis([*extremes, *limits, *include])
    pairs = zip(series, visible, strict=True)
    return Chart(
        name=name,
        subtitle=subtitle,
        lines=[_draw_line(each, points, times, axis) for each, points in pairs],
        ticks=tuple(axis.ticks(series[0].unit)) if extremes else (),
        limits=tuple(_place_limits(limits, axis)) if extremes else (),
    )


def format_value(value: float | None, unit: str = "") -> str:
    """Format a value with six significant digits, or all the digits of a large counter."""
    if value is None:
        return "\N{EN DASH}"
    is_large = WHOLE_NUMBERS_FROM <= abs(value) < EXPONENTS_FROM
    number = f"{value:,.0f}" if is_large else f"{value:z,.6g}"
    return f"{number} {unit}".rstrip()


def format_exact_value(value: float | None, unit: str = "") -> str:
    """Format a meter's reading or an exact total with all its digits."""
    return format_value(value) if value is None else f"{value:z,.12g} {unit}".rstrip()


def _limit_labels(series: Sequence[ChartSeries]) -> Iterator[tuple[float, str]]:
    for limit in (limit for each in series for limit in each.limits):
        for side, value in (("above", limit.above), ("below", limit.below)):
            if value is not None:
                yield value, f"{limit.rule}: {side} {format_value(value, series[0].unit)}"


def _place_limits(limits: dict[float, str], axis: ValueAxis) -> Iterator[tuple[float, str]]:
    """Yield each limit's position, and its label unless that would cover the one above."""
    free_from = 0.0
    for value in sorted(limits, reverse=True):
        position = round(axis.position(value), 2)
        has_room = position >= free_from
        if has_room:
            free_from = position + LABEL_HEIGHT_PERCENT
        yield position, limits[value] if has_room else ""


def _draw_line(
    series: ChartSeries, points: Sequence[SeriesPoint], times: TimeAxis, axis: ValueAxis
) -> ChartLine:
    def locate(point: SeriesPoint, value: float) -> str:
        return f"{times.position(point.at + point.seconds / 2):.2f} {axis.position(value):.1f}"

    line = []
    band = []
    ends = []
    for segment in _split_at_gaps(points, series.gap):
        middle = [locate(each, each.last) for each in segment]
        top = [locate(each, each.high) for each in segment]
        bottom = [locate(each, each.low) for each in reversed(segment)]
        line.append("M" + "L".join(middle))
        band.append("M" + "L".join((*top, *bottom)) + "Z")
        ends.append(f"M{middle[-1]}h0")
        if segment[0].at > times.since:
            ends.append(f"M{middle[0]}h0")
    low = min((each.low for each in points), default=None)
    high = max((each.high for each in points), default=None)
    hover = [(*e[:-1], int(e.is_approximate), round(axis.position(e.last), 1)) for e in points]
    return ChartLine(
        series=series,
        line="".join(line),
        band="".join(band),
        ends="".join(ends),
        values=[format_value(each, series.unit) for each in (series.value, low, high)],
        hover=msgspec.json.encode(hover).decode(),
    )


def _split_at_gaps(points: Sequence[SeriesPoint], gap: float) -> Iterator[Sequence[SeriesPoint]]:
    begin = 0
    for index, (before, after) in enumerate(pairwise(points), start=1):
        if after.at - (before.at + before.seconds) >= gap:
            yield points[begin:index]
            begin = index
    if points:
        yield points[begin:]
