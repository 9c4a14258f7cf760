from hub.alerts import inputs
from hub.alerts.inputs import COUNT_WINDOW, WindowedCounters


def counted(*looks: tuple[float, int]) -> dict[str, int]:
    """What was counted of one subject."""
    found = WindowedCounters()
    for now, value in looks:
        found = inputs.update_counters(found, {"n1": value}, now)
    return found.counts


def test_what_was_there_before_is_not_counted() -> None:
    """A hub that starts knows nothing of the last hour."""
    assert counted((0, 7)) == {}
    assert counted((0, 7), (1, 9), (2, 10)) == {"n1": 3}


def test_a_counter_that_fell_began_anew() -> None:
    """Another container counts from 0."""
    assert counted((0, 7), (1, 0), (2, 1)) == {"n1": 1}


def test_only_the_last_hour_counts() -> None:
    """A device that fell over in spring is well in summer."""
    assert counted((0, 0), (1, 5), (COUNT_WINDOW, 6), (COUNT_WINDOW + 2, 6)) == {"n1": 1}
