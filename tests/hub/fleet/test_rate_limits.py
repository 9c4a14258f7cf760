from contextlib import ExitStack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.rate_limit import RateLimit
from hub.fleet import rate_limits
from hub.fleet.rate_limits import SENDERS_MAX, Quota, RateLimiter


def test_a_burst_passes_and_then_a_trickle() -> None:
    """Twenty devices behind one address may enrol at once."""
    buckets = RateLimiter(rate=RateLimit(burst=3, per_second=1))
    assert [buckets.take("a", 0.0) for _ in range(4)] == [True, True, True, False]
    assert buckets.take("a", 1.0)
    assert not buckets.take("a", 1.5)


def test_one_sender_does_not_use_up_anothers() -> None:
    """A flood is the flooder's problem."""
    buckets = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    assert buckets.take("a", 0.0)
    assert buckets.take("b", 0.0)


def test_what_was_welcome_costs_nothing() -> None:
    """An operator who posts a thousand secrets is no flood."""
    buckets = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    for _ in range(5):
        assert buckets.take("a", 0.0)
        buckets.refund("a")


def test_the_table_is_bounded_and_forgets_the_most_silent() -> None:
    """A million addresses cost no more than a few thousand."""
    buckets = RateLimiter(rate=RateLimit(burst=1, per_second=0))
    for number in range(SENDERS_MAX + 1):
        buckets.take(f"a{number}", 0.0)
    assert len(buckets.buckets) == SENDERS_MAX
    assert "a0" not in buckets.buckets


@given(st.lists(st.floats(0, 10), min_size=1, max_size=60))
def test_no_more_passes_than_burst_and_rate_allow(times: list[float]) -> None:
    """Whatever the rhythm, and even if the clock goes back."""
    buckets = RateLimiter(rate=RateLimit(burst=5, per_second=2))
    passed = sum(buckets.take("a", now) for now in sorted(times))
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
def test_a_sender_is_what_one_household_gets(address: str, sender: str) -> None:
    """Whoever has a network of IPv6 has 2^64 addresses to come from."""
    assert rate_limits.sender_key(address) == sender


def test_one_sender_holds_its_share_and_leaves_the_rest() -> None:
    """What a block held is free after it."""
    shares = Quota(total_max=5, sender_max=3)
    with shares.reserve("a") as first, shares.reserve("a") as second:
        assert first.grow(2)
        assert not second.grow(2)
        assert second.grow(1)
        with shares.reserve("b") as other:
            assert other.grow(2)
            assert not other.grow(1)
        with shares.reserve("b") as other:
            assert other.grow(2)
    assert (shares.held, shares.total) == ({}, 0)


@given(st.lists(st.tuples(st.sampled_from("abc"), st.lists(st.integers(1, 9))), max_size=9))
def test_nobody_holds_more_than_there_is(wishes: list[tuple[str, list[int]]]) -> None:
    """In any order; and nothing is left over at the end."""
    shares = Quota(total_max=20, sender_max=10)
    with ExitStack() as stack:
        for sender, amounts in wishes:
            hold = stack.enter_context(shares.reserve(sender))
            for amount in amounts:
                hold.grow(amount)
            assert max(shares.held.values(), default=0) <= 10
            assert sum(shares.held.values()) == shares.total <= 20
    assert (shares.held, shares.total) == ({}, 0)
