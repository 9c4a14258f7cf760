"""The token bucket."""

from hypothesis import given
from hypothesis import strategies as st

from edge.util.rate_limit import RateLimit, TokenBucket

RATE = RateLimit(burst=3, per_second=2)


def test_allows_a_burst_and_then_the_refill_rate():
    bucket = TokenBucket(RATE)
    assert [bucket.take(100.0) for _ in range(4)] == [True, True, True, False]
    assert bucket.take(100.5)
    assert not bucket.take(100.5)


def test_refund_returns_a_token_up_to_the_burst_size():
    bucket = TokenBucket(RATE)
    bucket.refund_token()
    assert sum(bucket.take(0.0) for _ in range(9)) == RATE.burst
    bucket.refund_token()
    assert bucket.take(0.0)


@given(st.lists(st.floats(0, 100), min_size=1, max_size=80))
def test_never_exceeds_the_rate_even_if_the_clock_goes_back(times: list[float]):
    bucket = TokenBucket(RATE)
    taken = sum(bucket.take(now) for now in times)
    ahead = sum(max(0.0, b - a) for a, b in zip([0.0, *times], times, strict=False))
    assert taken <= RATE.burst + ahead * RATE.per_second
