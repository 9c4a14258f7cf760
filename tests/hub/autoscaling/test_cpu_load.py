import pytest
from hypothesis import given
from hypothesis import strategies as st

from hub.autoscaling.cpu_load import SAMPLE_MAX_AGE, LoadTracker


def after(shares: list[float], count: int = 2) -> int:
    """The wish after so many minutes in which each replica was that busy."""
    gauge = LoadTracker(replicas={f"n{n}": 1 for n in range(count)}, cpus=0.5, target=0.7)
    for minute, share in enumerate(shares):
        for node in gauge.replicas:
            gauge.record(node, share * 0.5, minute * 60.0)
    return gauge.recommendation(len(shares) * 60.0)


@pytest.mark.parametrize(
    ("shares", "wish"),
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
def test_it_is_quick_to_add_and_slow_to_take(shares, wish) -> None:
    """A peak of one minute is none, and one busy minute begins the half hour anew."""
    assert after(shares) == wish


@given(st.floats(0, 8), st.integers(1, 8))
def test_a_steady_load_never_undoes_a_step(load: float, count: int) -> None:
    """Else replicas would come and go for ever."""
    step = after([load / count] * 35, count)
    assert step * after([load / (count + step)] * 35, count + step) >= 0


@pytest.mark.parametrize("later", [SAMPLE_MAX_AGE + 1000, -1e6])
def test_time_without_figures_counts_for_nothing(later: float) -> None:
    """The broker was away, or the clock was set."""
    gauge = LoadTracker(replicas={"n1": 2}, cpus=1.0, target=0.7)
    gauge.record("n1", 0.0, 1e6)
    assert gauge.utilisation(1e6 + later) is None
    assert not gauge.record("n1", 0.0, 1e6 + later)


def test_a_device_speaks_for_its_own_replicas_only() -> None:
    """And for no more than their limit."""
    gauge = LoadTracker(replicas={"n1": 1, "n2": 3}, cpus=1.0, target=0.7)
    for node, cores in (("n1", 1e9), ("n2", -5.0), ("n3", 1.0)):
        gauge.record(node, cores, 0.0)
    assert gauge.utilisation(0.0) == 0.25
