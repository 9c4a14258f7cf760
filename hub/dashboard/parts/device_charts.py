"""Charts of a device's own metrics."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from statistics import median

from msgspec.structs import replace

from edge.api.telemetry import TelemetryPoint
from edge.model.metrics import DEFAULT_STALE_AFTER
from edge.telemetry.series import SeriesPoint, hold_time
from edge.util.units import KIB, MIB
from hub.dashboard.parts.chart_axes import TimeAxis
from hub.dashboard.parts.charts import Chart, ChartSeries, draw_chart
from hub.telemetry.block import RESOLUTION_SECONDS
from hub.telemetry.cost import RX_BYTES_METRIC, TX_BYTES_METRIC
from hub.telemetry.history import MetricsHistory

METRICS = ("cpu_percent", "mem_used_bytes", "temp_c", RX_BYTES_METRIC, TX_BYTES_METRIC)


def draw_device_charts(
    history: MetricsHistory, node: str, times: TimeAxis, now: float
) -> Iterator[Chart]:
    """Yield a chart for each metric that the device has reported."""
    cpu, memory, temperature, received, sent = history.points_of_last_day(node, METRICS).values()
    total_memory = history.latest(node).get("mem_total_bytes", 0.0) / MIB
    traffic = {"received": tuple(_rates(received)), "sent": tuple(_rates(sent))}
    for name, unit, divisor, lines, include in (
        ("CPU", "%", 1, {"used": cpu}, [0.0]),
        ("Memory", "MiB", MIB, {"used": memory}, [0.0, total_memory]),
        ("Temperature", "°C", 1, {"CPU": temperature}, []),
        ("Network", "KiB/s", KIB, traffic, [0.0]),
    ):
        series = [_series(label, points, divisor, now) for label, points in lines.items() if points]
        if series:
            yield draw_chart(name, unit, [replace(e, unit=unit) for e in series], times, include)


def _series(name: str, samples: Sequence[TelemetryPoint], divisor: int, now: float) -> ChartSeries:
    """Convert samples to the chart's unit. What counts as a gap depends on their interval."""
    intervals = [after.at - before.at for before, after in pairwise(samples)]
    gap = hold_time(DEFAULT_STALE_AFTER, median(intervals or [0.0]))
    points = []
    for each in samples:
        low, last, high = (round(value / divisor, 1) for value in (each.low, each.last, each.high))
        points.append(SeriesPoint(int(each.at), int(RESOLUTION_SECONDS), low, last, high))
    value = points[-1].last if now - points[-1].at <= gap else None
    return ChartSeries(name=name, points=points, gap=gap, value=value)


def _rates(counter: Sequence[TelemetryPoint]) -> Iterator[TelemetryPoint]:
    """Yield a counter's increase per second, allowing for resets to 0."""
    for before, after in pairwise(counter):
        increase = after.last - before.last if after.last >= before.last else after.last
        if after.at > before.at:
            rate = increase / (after.at - before.at)
            yield TelemetryPoint(at=after.at, low=rate, last=rate, high=rate)
