"""The allowance of bytes, over days."""

import math

from hypothesis import given
from hypothesis import strategies as st

from node.telemetry import budget
from node.telemetry.budget import BURST_DAYS, DAY, BandwidthBudget


@given(
    st.lists(st.tuples(st.floats(0, 7200), st.integers(1, 5000)), max_size=200), st.floats(1e4, 1e6)
)
def test_no_stretch_of_time_costs_more_than_it_may(tries, daily):
    """Whatever is asked for, and when."""
    allowance, now, spent = BandwidthBudget(daily=daily), 0.0, 0
    for gap, size in tries:
        now += gap
        if allowance.allows(size, now):
            allowance.spend(size)
            spent += size
    assert spent <= daily * (BURST_DAYS + now / DAY) + 5000


def test_a_message_larger_than_all_that_is_saved_goes_in_the_end():
    """Else a workload with many figures were never heard of."""
    allowance = BandwidthBudget(daily=1000.0)
    assert allowance.allows(5000, 0.0)
    allowance.spend(5000)
    assert not allowance.allows(5000, 4 * DAY)
    assert allowance.allows(5000, 5 * DAY + 1)


def test_the_past_leaves_something_to_the_present():
    """A hot device is told while a week is still on its way."""
    allowance = BandwidthBudget(daily=10_000.0)
    while allowance.allows(100, 0.0, share=0.5):
        allowance.spend(100)
    assert allowance.allows(1000, 0.0)


def test_without_a_budget_all_may_go():
    """Somebody asked for a message each second."""
    allowance = BandwidthBudget(daily=math.inf)
    allowance.spend(10**12)
    assert allowance.allows(10**12, 0.0)


def test_a_message_costs_more_than_its_text():
    """A short one is mostly envelope."""
    assert budget.wire_size("telemetry/system", b"{}") > 10 * len(b"{}")
