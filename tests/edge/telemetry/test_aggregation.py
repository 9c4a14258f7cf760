"""Merging of metrics windows."""

from hypothesis import given
from hypothesis import strategies as st

from edge.telemetry import aggregation
from edge.telemetry.aggregation import SeriesSummary

VALUES = st.lists(st.floats(-1e6, 1e6), min_size=1, max_size=30)


def merged(key, values):
    """Merge one-second samples of one series."""
    window = aggregation.window_from_sample({key: values[0]}, 1.0, 1.0)
    for number, value in enumerate(values[1:], start=2):
        later = aggregation.window_from_sample({key: value}, float(number), 1.0)
        window = aggregation.merge_windows(window, later)
    return window


@given(VALUES)
def test_merging_keeps_minimum_and_maximum(values):
    assert merged("temp_c", values).series["temp_c"] == (min(values), values[-1], max(values))


@given(VALUES)
def test_merging_keeps_the_mean_of_all_samples(values):
    mean = merged("cpu_percent", values).series["cpu_percent"].last
    assert abs(mean - sum(values) / len(values)) < 1e-3


def test_the_mean_is_weighted_by_duration():
    rest = aggregation.window_from_sample({"cpu_percent": 0.0}, 3600.0, 3600.0)
    work = aggregation.window_from_sample({"cpu_percent": 61.0}, 3660.0, 60.0)
    assert aggregation.merge_windows(rest, work).series["cpu_percent"].last == 1.0


def test_a_merged_window_covers_both_windows():
    window = merged("restarts", [1.0, 2.0, 5.0])
    assert (window.at, window.lasts) == (3.0, 3.0)
    assert window.series["restarts"].last == 5.0


def test_keeps_a_series_that_is_in_only_one_window():
    first = aggregation.window_from_sample({"temp_c": 40.0}, 1.0, 1.0)
    then = aggregation.window_from_sample({"restarts": 1.0}, 2.0, 1.0)
    window = aggregation.merge_windows(first, then)
    assert window.series == {
        "temp_c": SeriesSummary(40, 40, 40),
        "restarts": SeriesSummary(1, 1, 1),
    }


def test_without_droppable_removes_drop_series():
    window = aggregation.window_from_sample({"mem_total_bytes": 1.0, "temp_c": 40.0}, 1.0, 1.0)
    assert set(aggregation.without_unbuffered_metrics(window).series) == {"temp_c"}
