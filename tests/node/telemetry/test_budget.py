"""The daily bandwidth budget for metrics."""

import math

from hypothesis import given
from hypothesis import strategies as st

from node.telemetry import budget
from node.telemetry.budget import BUCKET_CAPACITY_DAYS, DAY, BandwidthBudget


@given(
    st.lists(st.tuples(st.floats(0, 7200), st.integers(1, 5000)), max_size=200), st.floats(1e4, 1e6)
)
def test_never_exceeds_the_budget_plus_burst(tries, daily):
    bucket, now, spent = BandwidthBudget(daily=daily), 0.0, 0
    for gap, size in tries:
        now += gap
        if bucket.allows_sending(size, now):
            bucket.spend(size)
            spent += size
    assert spent <= daily * (BUCKET_CAPACITY_DAYS + now / DAY) + 5000


def test_oversized_message_is_sent_when_the_bucket_is_full():
    """Otherwise a workload with many metrics would never be reported."""
    bucket = BandwidthBudget(daily=1000.0)
    assert bucket.allows_sending(5000, 0.0)
    bucket.spend(5000)
    assert not bucket.allows_sending(5000, 4 * DAY)
    assert bucket.allows_sending(5000, 5 * DAY + 1)


def test_backlog_leaves_budget_for_current_metrics():
    bucket = BandwidthBudget(daily=10_000.0)
    while bucket.allows_sending(100, 0.0, share=0.5):
        bucket.spend(100)
    assert bucket.allows_sending(1000, 0.0)


def test_infinite_budget_allows_everything():
    bucket = BandwidthBudget(daily=math.inf)
    bucket.spend(10**12)
    assert bucket.allows_sending(10**12, 0.0)


def test_wire_size_includes_protocol_overhead():
    assert budget.wire_size("telemetry/system", b"{}") > 10 * len(b"{}")
