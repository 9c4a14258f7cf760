from hub.dashboard.parts import charts
from hub.dashboard.parts.charts import Chart
from hub.dashboard.parts.times import DAY
from hub.telemetry.history import MetricsHistory
from tests.support.figures import told

NOW = 500_000 * 3600.0
STEP = 300.0


def of(*readings: dict[str, float], ago: float = 0.0) -> tuple[Chart, ...]:
    """The charts of a device that measured every five minutes until some time ago."""
    history = MetricsHistory()
    for number, values in enumerate(reversed(readings)):
        at = NOW - ago - STEP * number
        history.record("n1", told(values, at), NOW)
    return charts.device_charts(history, "n1", NOW)


def drawn(*readings: dict[str, float]) -> dict[str, str]:
    """Name and newest value of each chart."""
    return {each.name: each.newest for each in of(*readings)}


def test_a_chart_is_there_where_something_was_measured() -> None:
    """Not every board has a thermometer."""
    assert drawn({"cpu_percent": 1.0}, {"cpu_percent": 12.4, "mem_used_bytes": 2**30}) == {
        "CPU": "12 %",
        "Memory": "1,024 MiB",
    }
    assert charts.device_charts(None, "n1", NOW) == ()
    assert of() == ()


def test_network_is_both_ways_a_second() -> None:
    """The counters begin again at 0 when the device does."""
    before = {"net_rx_bytes": 0.0, "net_tx_bytes": 5e9}
    after = {"net_rx_bytes": 300 * 1024.0, "net_tx_bytes": 300 * 1024.0}
    assert drawn(before, after) == {"Network": "2.0 KiB/s"}


def test_a_line_stops_where_nothing_was_heard() -> None:
    """What is not known is not drawn."""
    history = MetricsHistory()
    for ago in (DAY / 2, DAY / 2 - STEP, 2 * STEP, STEP):
        history.record("n1", told({"temp_c": 40.0}, NOW - ago), NOW)
    (chart,) = charts.device_charts(history, "n1", NOW)
    assert chart.line.count("M") == 2
    assert chart.line.startswith("M144.0 ")


def test_a_line_stays_inside_its_chart() -> None:
    """Whatever a device says of itself."""
    (chart,) = of({"cpu_percent": -5.0}, {"cpu_percent": 250.0})
    numbers = chart.line.removeprefix("M").replace("L", " ").split()
    assert all(0 <= float(each) <= charts.WIDTH for each in numbers)
