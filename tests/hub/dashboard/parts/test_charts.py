from edge.units import DAY
from hub.dashboard.parts import charts
from hub.dashboard.parts.charts import Chart
from hub.telemetry.history import MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600.0
STEP = 300.0


def charts_for(*readings: dict[str, float], ago: float = 0.0) -> tuple[Chart, ...]:
    """Return the charts of a device that reported every five minutes until ``ago`` seconds ago."""
    history = MetricsHistory()
    for number, values in enumerate(reversed(readings)):
        at = NOW - ago - STEP * number
        history.record("n1", metrics_message(values, at), NOW)
    return charts.device_charts(history, "n1", NOW)


def newest_values(*readings: dict[str, float]) -> dict[str, str]:
    """Return each chart's newest value, by name."""
    return {each.name: each.newest for each in charts_for(*readings)}


def test_charts_only_reported_metrics() -> None:
    assert newest_values({"cpu_percent": 1.0}, {"cpu_percent": 12.4, "mem_used_bytes": 2**30}) == {
        "CPU": "12 %",
        "Memory": "1,024 MiB",
    }
    assert charts.device_charts(None, "n1", NOW) == ()
    assert charts_for() == ()


def test_network_chart_sums_both_directions_across_counter_resets() -> None:
    before = {"net_rx_bytes": 0.0, "net_tx_bytes": 5e9}
    after = {"net_rx_bytes": 300 * 1024.0, "net_tx_bytes": 300 * 1024.0}
    assert newest_values(before, after) == {"Network": "2.0 KiB/s"}


def test_line_breaks_at_a_gap_in_the_data() -> None:
    history = MetricsHistory()
    for ago in (DAY / 2, DAY / 2 - STEP, 2 * STEP, STEP):
        history.record("n1", metrics_message({"temp_c": 40.0}, NOW - ago), NOW)
    (chart,) = charts.device_charts(history, "n1", NOW)
    assert chart.line.count("M") == 2
    assert chart.line.startswith("M144.0 ")


def test_out_of_range_values_stay_inside_the_chart() -> None:
    (chart,) = charts_for({"cpu_percent": -5.0}, {"cpu_percent": 250.0})
    numbers = chart.line.removeprefix("M").replace("L", " ").split()
    assert all(0 <= float(each) <= charts.WIDTH for each in numbers)
