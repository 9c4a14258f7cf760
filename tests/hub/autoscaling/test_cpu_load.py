import pytest
from hypothesis import given
from hypothesis import strategies as st

from hub.autoscaling.cpu_load import SAMPLE_MAX_AGE, LoadTracker


def recommendation_after(shares: list[float], count: int = 2) -> int:
    """Return the recommendation after one utilisation sample per minute."""
    tracker = LoadTracker(replicas={f"n{n}": 1 for n in range(count)}, cpus=0.5, target=0.7)
    for minute, share in enumerate(shares):
        for node in tracker.replicas:
            tracker.record_cpu_usage(node, share * 0.5, minute * 60.0)
    return tracker.recommended_change(len(shares) * 60.0)


@pytest.mark.parametrize(
    ("shares", "expected"),
    [
        ([0.5, 1.0], 0),
        ([0.5, 1.0, 1.0], 1),
        ([1.0, 0.3] * 40 + [1.0], 0),
        ([0.1] * 30, 0),
        ([0.1] * 31, -1),
        ([0.1] * 29 + [0.4] + [0.1] * 20, 0),
        ([0.3] * 100, 0),
    ],
)
def test_scales_up_quickly_and_down_slowly(shares, expected) -> None:
    """A one-minute peak is ignored, and one busy minute restarts the half hour."""
    assert recommendation_after(shares) == expected


@given(st.floats(0, 8), st.integers(1, 8))
def test_steady_load_causes_no_flapping(load: float, count: int) -> None:
    step = recommendation_after([load / count] * 35, count)
    assert step * recommendation_after([load / (count + step)] * 35, count + step) >= 0


@pytest.mark.parametrize("later", [SAMPLE_MAX_AGE + 1000, -1e6])
def test_time_without_metrics_does_not_count(later: float) -> None:
    tracker = LoadTracker(replicas={"n1": 2}, cpus=1.0, target=0.7)
    tracker.record_cpu_usage("n1", 0.0, 1e6)
    assert tracker.cpu_utilisation(1e6 + later) is None
    assert not tracker.record_cpu_usage("n1", 0.0, 1e6 + later)


def test_usage_is_capped_at_the_limits_of_the_replicas_on_a_device() -> None:
    tracker = LoadTracker(replicas={"n1": 1, "n2": 3}, cpus=1.0, target=0.7)
    for node, cores in (("n1", 1e9), ("n2", -5.0), ("n3", 1.0)):
        tracker.record_cpu_usage(node, cores, 0.0)
    assert tracker.cpu_utilisation(0.0) == 0.25
