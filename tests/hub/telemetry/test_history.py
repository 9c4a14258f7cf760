from hub.telemetry.history import METRICS_PER_DEVICE_MAX, MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600.0 + 1800.0
HOUR, DAY = 3600.0, 24 * 3600.0


def filled(hours: int, every: float = 300.0) -> MetricsHistory:
    """Return the history of a device that has reported its temperature for these hours."""
    history = MetricsHistory()
    count = int(hours * HOUR / every)
    for number in range(count + 1):
        at = NOW - (count - number) * every
        history.record("n1", metrics_message({"temp_c": float(number)}, at), at)
        history.compact("n1", at)
    return history


def test_returns_the_latest_value_and_the_series() -> None:
    history = filled(hours=2)
    assert history.latest("n1") == {"temp_c": 24.0}
    assert [each.last for each in history.points_of_last_day("n1", ["temp_c"])["temp_c"]] == [
        float(number) for number in range(25)
    ]
    assert history.points_of_last_day("n1", ["cpu_percent"])["cpu_percent"] == ()
    assert history.points_of_last_day("n2", ["temp_c"])["temp_c"] == ()
    assert history.latest("n2") == {}


def test_a_single_value_is_returned_only_while_it_is_current() -> None:
    history = MetricsHistory()
    assert history.latest_value("n1", "temp_c", -1.0) == -1.0
    history.record("n1", metrics_message({"temp_c": 40.0}, NOW), NOW)
    assert history.latest_value("n1", "temp_c", -1.0) == 40.0
    assert history.latest_value("n1", "cpu_percent", -1.0) == -1.0
    for at in (NOW + HOUR, NOW + 2 * HOUR):
        history.record("n1", metrics_message({"cpu_percent": 1.0}, at), at)
    assert history.latest_value("n1", "temp_c", -1.0) == -1.0


def test_keeps_only_one_day() -> None:
    history = filled(hours=50)
    points = history.points_of_last_day("n1", ["temp_c"])["temp_c"]
    assert len(points) == 288
    assert points[0].at > NOW - DAY - 300


def test_late_data_fills_its_gap_and_is_not_the_latest() -> None:
    history = MetricsHistory()
    history.record("n1", metrics_message({"temp_c": 1.0}, NOW - 6 * HOUR), NOW - 6 * HOUR)
    history.record("n1", metrics_message({"temp_c": 9.0}, NOW), NOW)
    history.compact("n1", NOW)
    history.record("n1", metrics_message({"temp_c": 5.0}, NOW - 3 * HOUR), NOW)
    assert [each.last for each in history.points_of_last_day("n1", ["temp_c"])["temp_c"]] == [
        1.0,
        5.0,
        9.0,
    ]
    assert history.latest("n1") == {"temp_c": 9.0}


def test_clamps_future_times_and_drops_old_ones() -> None:
    history = MetricsHistory()
    history.record("n1", metrics_message({"temp_c": 1.0}, NOW + 10 * DAY), NOW)
    history.record("n1", metrics_message({"temp_c": 2.0}, 60.0), NOW)
    (point,) = history.points_of_last_day("n1", ["temp_c"])["temp_c"]
    assert (point.at, point.last) == (NOW, 1.0)


def test_limits_the_number_of_metrics_per_device() -> None:
    history = MetricsHistory()
    values = {f"figure_{number}": 1.0 for number in range(METRICS_PER_DEVICE_MAX)}
    assert history.record("n1", metrics_message(values, NOW), NOW) == 0
    assert history.record("n1", metrics_message({"one_more": 1.0, "figure_3": 2.0}, NOW), NOW) == 1
    assert history.latest("n1")["figure_3"] == 2.0
    assert "one_more" not in history.latest("n1")


def test_forgets_a_device_after_a_day_without_metrics() -> None:
    history = filled(hours=1)
    history.compact("n1", NOW + 2 * DAY)
    history.compact("n1", NOW + 2 * DAY)
    assert history.device_names == ()


def test_corrupt_hour_counts_as_empty() -> None:
    history = filled(hours=2)
    hour = int(NOW // HOUR)
    history.load_saved_hour("n1", hour - 1, b"damaged")
    assert 0 < len(history.points_of_last_day("n1", ["temp_c"])["temp_c"]) < 25
    history.record("n1", metrics_message({"temp_c": 5.0}, NOW - HOUR), NOW)
    assert 5.0 in [each.last for each in history.points_of_last_day("n1", ["temp_c"])["temp_c"]]


def test_traffic_rate_needs_two_samples_and_allows_for_resets() -> None:
    history, rates = MetricsHistory(), []
    for seconds, value in ((0, 500.0), (60, 1100.0), (120, 300.0), (60, 9999.0)):
        at = NOW + seconds
        history.record("n1", metrics_message({"net_rx_bytes": value}, at), at)
        rates.append(history.network_traffic_rates("n1").get("net_rx_bytes"))
    assert rates == [None, 10.0, 5.0, 5.0]
