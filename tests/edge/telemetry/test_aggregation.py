"""Two stretches become one, and lose only what their series allow."""

from hypothesis import given
from hypothesis import strategies as st

from edge.telemetry import aggregation
from edge.telemetry.aggregation import SeriesSummary

VALUES = st.lists(st.floats(-1e6, 1e6), min_size=1, max_size=30)


def over(key, values):
    """Join samples of one series, a second each."""
    found = aggregation.window_from_sample({key: values[0]}, 1.0, 1.0)
    for number, value in enumerate(values[1:], start=2):
        later = aggregation.window_from_sample({key: value}, float(number), 1.0)
        found = aggregation.merge(found, later)
    return found


@given(VALUES)
def test_no_extreme_is_ever_lost(values):
    """The one hot minute of a week is what somebody looks for."""
    assert over("temp_c", values).series["temp_c"] == (min(values), values[-1], max(values))


@given(VALUES)
def test_a_mean_is_that_of_all_samples(values):
    """However they were joined."""
    told = over("cpu_percent", values).series["cpu_percent"].last
    assert abs(told - sum(values) / len(values)) < 1e-3


def test_a_long_stretch_weighs_more():
    """An hour at rest and a minute of work are a quiet hour."""
    rest = aggregation.window_from_sample({"cpu_percent": 0.0}, 3600.0, 3600.0)
    work = aggregation.window_from_sample({"cpu_percent": 61.0}, 3660.0, 60.0)
    assert aggregation.merge(rest, work).series["cpu_percent"].last == 1.0


def test_time_is_of_both():
    """It ends with the later one."""
    found = over("restarts", [1.0, 2.0, 5.0])
    assert (found.at, found.lasts) == (3.0, 3.0)
    assert found.series["restarts"].last == 5.0


def test_a_series_that_begins_or_ends_is_kept():
    """A sensor was plugged in, another one pulled."""
    first = aggregation.window_from_sample({"temp_c": 40.0}, 1.0, 1.0)
    then = aggregation.window_from_sample({"restarts": 1.0}, 2.0, 1.0)
    found = aggregation.merge(first, then)
    assert found.series == {"temp_c": SeriesSummary(40, 40, 40), "restarts": SeriesSummary(1, 1, 1)}


def test_what_only_the_present_needs_is_not_kept():
    """How much memory a device has is told again as soon as it is back."""
    found = aggregation.window_from_sample({"mem_total_bytes": 1.0, "temp_c": 40.0}, 1.0, 1.0)
    assert set(aggregation.without_droppable(found).series) == {"temp_c"}
