from hub.alerts import inputs
from hub.alerts.inputs import FLAPPING_WINDOW, HourlyCounters


def counted(*samples: tuple[float, int]) -> dict[str, int]:
    """Return the counts after these (time, value) samples of one counter."""
    counters = HourlyCounters()
    for now, value in samples:
        counters = inputs.update_counters(counters, {"n1": value}, now)
    return counters.counts


def test_first_value_is_not_an_increase() -> None:
    assert counted((0, 7)) == {}
    assert counted((0, 7), (1, 9), (2, 10)) == {"n1": 3}


def test_decrease_is_a_counter_reset() -> None:
    assert counted((0, 7), (1, 0), (2, 1)) == {"n1": 1}


def test_only_the_last_hour_counts() -> None:
    assert counted((0, 0), (1, 5), (FLAPPING_WINDOW, 6), (FLAPPING_WINDOW + 2, 6)) == {"n1": 1}
