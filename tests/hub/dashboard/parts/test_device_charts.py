from hub.dashboard.parts.chart_axes import RANGES, TimeAxis
from hub.dashboard.parts.device_charts import draw_device_charts
from hub.telemetry.history import MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600


def draw(readings: dict[int, dict[str, float]]) -> dict[str, list[tuple[float | None, int]]]:
    """Take readings by their age; return each line's current value and number of segments."""
    history = MetricsHistory()
    for age, values in readings.items():
        history.record("n1", metrics_message(values, NOW - age), NOW)
    charts = draw_device_charts(history, "n1", TimeAxis(RANGES["24h"], NOW), NOW)
    return {c.name: [(e.series.value, e.line.count("M")) for e in c.lines] for c in charts}


def test_charts_only_reported_metrics() -> None:
    values = {"cpu_percent": 12.4, "mem_used_bytes": 2**30}
    assert draw({300: values}) == {"CPU": [(12.4, 1)], "Memory": [(1024, 1)]}
    assert draw({}) == {}


def test_network_rates_allow_for_counter_resets() -> None:
    before = {"net_rx_bytes": 0.0, "net_tx_bytes": 5e9}
    after = {"net_rx_bytes": 300 * 1024.0, "net_tx_bytes": 600 * 1024.0}
    assert draw({600: before, 300: after}) == {"Network": [(1, 1), (2, 1)]}


def test_gaps_and_staleness_depend_on_the_usual_interval() -> None:
    values = {"temp_c": 40.0}
    assert draw(dict.fromkeys((10_800, 7200, 3600), values)) == {"Temperature": [(40, 1)]}
    assert draw(dict.fromkeys((7500, 7200, 3900, 3600), values)) == {"Temperature": [(None, 2)]}
