from hub.telemetry.history import KEYS_MAX, MetricsHistory
from tests.support.figures import told

NOW = 500_000 * 3600.0 + 1800.0
HOUR, DAY = 3600.0, 24 * 3600.0


def filled(hours: int, every: float = 300.0) -> MetricsHistory:
    """A device that measured its temperature up to now."""
    history = MetricsHistory()
    count = int(hours * HOUR / every)
    for number in range(count + 1):
        at = NOW - (count - number) * every
        history.record("n1", told({"temp_c": float(number)}, at), at)
        history.compact("n1", at)
    return history


def test_the_latest_and_the_day_of_a_figure() -> None:
    """Of a device and of nobody."""
    history = filled(hours=2)
    assert history.latest("n1") == {"temp_c": 24.0}
    assert [each.last for each in history.series("n1", "temp_c")] == [
        float(number) for number in range(25)
    ]
    assert history.series("n1", "cpu_percent") == ()
    assert history.series("n2", "temp_c") == ()
    assert history.latest("n2") == {}


def test_a_day_is_kept_and_no_more() -> None:
    """However long the hub runs."""
    history = filled(hours=50)
    points = history.series("n1", "temp_c")
    assert len(points) == 288
    assert points[0].at > NOW - DAY - 300


def test_what_was_measured_offline_comes_late() -> None:
    """It fills its gap, and is not the latest."""
    history = MetricsHistory()
    history.record("n1", told({"temp_c": 1.0}, NOW - 6 * HOUR), NOW - 6 * HOUR)
    history.record("n1", told({"temp_c": 9.0}, NOW), NOW)
    history.compact("n1", NOW)
    history.record("n1", told({"temp_c": 5.0}, NOW - 3 * HOUR), NOW)
    assert [each.last for each in history.series("n1", "temp_c")] == [1.0, 5.0, 9.0]
    assert history.latest("n1") == {"temp_c": 9.0}


def test_a_clock_that_is_wrong_measures_now_or_too_late() -> None:
    """In 2038 and in 1970."""
    history = MetricsHistory()
    history.record("n1", told({"temp_c": 1.0}, NOW + 10 * DAY), NOW)
    history.record("n1", told({"temp_c": 2.0}, 60.0), NOW)
    (point,) = history.series("n1", "temp_c")
    assert (point.at, point.last) == (NOW, 1.0)


def test_one_device_has_only_so_many_figures() -> None:
    """Those that it had go on."""
    history = MetricsHistory()
    values = {f"figure_{number}": 1.0 for number in range(KEYS_MAX)}
    assert history.record("n1", told(values, NOW), NOW) == 0
    assert history.record("n1", told({"one_more": 1.0, "figure_3": 2.0}, NOW), NOW) == 1
    assert history.latest("n1")["figure_3"] == 2.0
    assert "one_more" not in history.latest("n1")


def test_a_device_that_is_gone_for_a_day_is_forgotten() -> None:
    """Its name costs nothing then."""
    history = filled(hours=1)
    history.compact("n1", NOW + 2 * DAY)
    history.compact("n1", NOW + 2 * DAY)
    assert history.nodes == ()


def test_a_damaged_hour_is_an_empty_one() -> None:
    """The rest of the day is shown, and new figures are taken in."""
    history = filled(hours=2)
    hour = int(NOW // HOUR)
    history.restore("n1", hour - 1, b"damaged")
    assert 0 < len(history.series("n1", "temp_c")) < 25
    history.record("n1", told({"temp_c": 5.0}, NOW - HOUR), NOW)
    assert 5.0 in [each.last for each in history.series("n1", "temp_c")]


def test_traffic_has_a_speed_once_it_was_told_twice() -> None:
    """Also over a restart of the device, when its counter begins at 0 again."""
    history, speeds = MetricsHistory(), []
    for seconds, value in ((0, 500.0), (60, 1100.0), (120, 300.0), (60, 9999.0)):
        at = NOW + seconds
        history.record("n1", told({"net_rx_bytes": value}, at), at)
        speeds.append(history.rates("n1").get("net_rx_bytes"))
    assert speeds == [None, 10.0, 5.0, 5.0]
