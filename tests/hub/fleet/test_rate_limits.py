from contextlib import ExitStack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.util.rate_limit import RateLimit
from hub.fleet import rate_limits
from hub.fleet.rate_limits import MAX_TRACKED_CLIENTS, RateLimiter, ResourceQuota


def test_allows_a_burst_and_then_the_steady_rate() -> None:
    limiter = RateLimiter(rate=RateLimit(burst=3, per_second=1))
    assert [limiter.take("a", 0.0) for _ in range(4)] == [True, True, True, False]
    assert limiter.take("a", 1.0)
    assert not limiter.take("a", 1.5)


def test_senders_have_separate_buckets() -> None:
    limiter = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    assert limiter.take("a", 0.0)
    assert limiter.take("b", 0.0)


def test_refunded_requests_use_no_tokens() -> None:
    limiter = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    for _ in range(5):
        assert limiter.take("a", 0.0)
        limiter.refund_token("a")


def test_full_table_drops_the_least_recently_seen_sender() -> None:
    limiter = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    for number in range(MAX_TRACKED_CLIENTS + 1):
        limiter.take(f"a{number}", 0.0)
    assert len(limiter.buckets) == MAX_TRACKED_CLIENTS
    assert "a0" not in limiter.buckets


@given(st.lists(st.floats(0, 10), min_size=1, max_size=60))
def test_never_allows_more_than_burst_plus_rate(times: list[float]) -> None:
    limiter = RateLimiter(rate=RateLimit(burst=5, per_second=2))
    passed = sum(limiter.take("a", now) for now in sorted(times))
    assert passed <= 5 + 2 * (max(times) - min(times)) + 1e-6


@pytest.mark.parametrize(
    ("address", "sender"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("2001:db8:0:1:aaaa::1", "2001:db8:0:1::/64"),
        ("2001:db8:0:1:bbbb::2", "2001:db8:0:1::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("", ""),
    ],
)
def test_sender_key_is_an_ipv4_address_or_an_ipv6_network(address: str, sender: str) -> None:
    """An IPv6 client can choose among 2^64 addresses."""
    assert rate_limits.rate_limit_key(address) == sender


def test_quota_limits_each_sender_and_is_released_afterwards() -> None:
    quota = ResourceQuota(total_max=5, sender_max=3)
    with quota.reserve("a") as first, quota.reserve("a") as second:
        assert first.try_reserve_more(2)
        assert not second.try_reserve_more(2)
        assert second.try_reserve_more(1)
        with quota.reserve("b") as other:
            assert other.try_reserve_more(2)
            assert not other.try_reserve_more(1)
        with quota.reserve("b") as other:
            assert other.try_reserve_more(2)
    assert (quota.held, quota.total) == ({}, 0)


@given(st.lists(st.tuples(st.sampled_from("abc"), st.lists(st.integers(1, 9))), max_size=9))
def test_quota_is_never_exceeded(requests: list[tuple[str, list[int]]]) -> None:
    quota = ResourceQuota(total_max=20, sender_max=10)
    with ExitStack() as stack:
        for sender, amounts in requests:
            reservation = stack.enter_context(quota.reserve(sender))
            for amount in amounts:
                reservation.try_reserve_more(amount)
            assert max(quota.held.values(), default=0) <= 10
            assert sum(quota.held.values()) == quota.total <= 20
    assert (quota.held, quota.total) == ({}, 0)
