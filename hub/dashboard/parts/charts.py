"""A device's metrics of the last day as small SVG charts that need no script."""

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from statistics import median

from msgspec import Struct

from edge.api.telemetry import Point
from edge.units import DAY, KIB, MIB
from hub.telemetry.cost import RX_BYTES_METRIC, TX_BYTES_METRIC
from hub.telemetry.history import MetricsHistory

WIDTH = 288
HEIGHT = 40
CPU_METRIC = "cpu_percent"
MEMORY_METRIC = "mem_used_bytes"
TEMPERATURE_METRIC = "temp_c"
LINE_BREAK_SECONDS = 900.0
LINE_BREAK_INTERVALS = 3
"""A chart shows a gap where samples are over 900 s and over 3 median intervals apart."""
PERCENT_AXIS_MAX = 100.0
CELSIUS_AXIS_MAX = 100.0
"""Degrees at the top of the temperature chart; boards throttle well below it."""


class Chart(Struct, frozen=True, kw_only=True):
    """A chart of one device metric, as SVG paths for an image of `WIDTH` by `HEIGHT`."""

    name: str
    newest: str
    lowest: str
    highest: str
    line: str
    band: str


def device_charts(history: MetricsHistory | None, node: str, now: float) -> tuple[Chart, ...]:
    """Return a chart for each metric that the device has reported."""
    if history is None:
        return ()
    series = history.points_of_last_day(
        node, (CPU_METRIC, MEMORY_METRIC, TEMPERATURE_METRIC, RX_BYTES_METRIC, TX_BYTES_METRIC)
    )
    day = {key: [e for e in row if now - e.at <= DAY] for key, row in series.items()}
    traffic = _sum(_rates(day[RX_BYTES_METRIC]), _rates(day[TX_BYTES_METRIC]))
    memory = history.latest(node).get("mem_total_bytes", 0.0)
    drawn = (
        _chart("CPU", day[CPU_METRIC], now, "{:.0f} %".format, PERCENT_AXIS_MAX),
        _chart("Memory", day[MEMORY_METRIC], now, lambda used: f"{used / MIB:,.0f} MiB", memory),
        _chart("Temperature", day[TEMPERATURE_METRIC], now, "{:.0f} °C".format, CELSIUS_AXIS_MAX),
        _chart("Network", traffic, now, _speed),
    )
    return tuple(each for each in drawn if each is not None)


def _chart(
    name: str, samples: Sequence[Point], now: float, label: Callable[[float], str], top: float = 0.0
) -> Chart | None:
    """Return a chart scaled from 0 to ``top``, or to its highest value."""
    if not samples:
        return None
    low = min(e.low for e in samples)
    high = max(e.high for e in samples)
    scale = max(top, high) or 1.0

    def point(at: float, value: float) -> str:
        x = WIDTH * (1 - (now - at) / DAY)
        return f"{x:.1f} {HEIGHT * (1 - min(max(value, 0.0) / scale, 1.0)):.1f}"

    line = []
    band = []
    for part in _segments(samples):
        tops = [point(each.at, each.high) for each in part]
        bottoms = [point(each.at, each.low) for each in reversed(part)]
        line.append("M" + "L".join(point(each.at, each.last) for each in part))
        band.append("M" + "L".join((*tops, *bottoms)) + "Z")
    return Chart(
        name=name,
        newest=label(samples[-1].last),
        lowest=label(low),
        highest=label(high),
        line="".join(line),
        band="".join(band),
    )


def _segments(samples: Sequence[Point]) -> Iterator[Sequence[Point]]:
    """Split a metric's samples at each gap in time, and yield the continuous parts."""
    steps = [after.at - before.at for before, after in pairwise(samples)]
    gap = max(LINE_BREAK_SECONDS, LINE_BREAK_INTERVALS * median(steps or [0.0]))
    begin = 0
    for i, (before, after) in enumerate(pairwise(samples), start=1):
        if after.at - before.at > gap:
            yield samples[begin:i]
            begin = i
    yield samples[begin:]


def _rates(counter: Sequence[Point]) -> dict[float, float]:
    """Return a counter's rate at each time, allowing for resets to 0."""
    return {
        after.at: (increase if increase >= 0 else after.last) / (after.at - before.at)
        for before, after in pairwise(counter)
        if after.at > before.at
        for increase in [after.last - before.last]
    }


def _sum(first: dict[float, float], second: dict[float, float]) -> list[Point]:
    times = sorted(first.keys() | second.keys())
    sums = {at: first.get(at, 0.0) + second.get(at, 0.0) for at in times}
    return [Point(at=at, low=e, last=e, high=e) for at, e in sums.items()]


def _speed(value: float) -> str:
    return f"{value / KIB:.1f} KiB/s" if value < MIB else f"{value / MIB:.1f} MiB/s"
