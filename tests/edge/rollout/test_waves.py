"""Wave membership by name and hash, limits, and invalid rollouts."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.rollout.shapes import WHOLE, Limit, Wave
from edge.rollout.waves import allowed, finder, lot, problem, wave_of
from tests.support import builders as a

ALL = Wave(share=WHOLE)


def test_hash_bucket_is_stable() -> None:
    """All releases of all programs must compute the same number."""
    assert [lot("web", name) for name in ("n1", "n2", "n3")] == [365, 2287, 7682]


def test_hash_buckets_are_evenly_spread() -> None:
    drawn = [lot("web", f"n{index}") for index in range(2000)]
    assert 160 <= sum(own < WHOLE // 10 for own in drawn) <= 240


def test_device_belongs_to_the_first_matching_wave() -> None:
    rollout = a.rollout(waves=(Wave(nodes=("n2",)), Wave(share=5000), Wave(nodes=("n3",)), ALL))
    waves = {name: wave_of("web", rollout, name) for name in ("n1", "n2", "n3", "n4")}
    assert waves == {"n1": 1, "n2": 0, "n3": 2, "n4": 1}


@given(st.lists(st.integers(1, WHOLE - 1), max_size=5, unique=True), st.text())
def test_wave_is_the_first_whose_share_exceeds_the_bucket(shares: list[int], node: str) -> None:
    waves = [Wave(share=share) for share in sorted(shares)]
    own = wave_of("web", a.rollout(waves=(*waves, ALL)), node)
    below = [wave.share <= lot("web", node) for wave in waves]
    assert own == sum(below)


@given(st.lists(st.tuples(st.sets(st.integers(1, 9)), st.integers(0, WHOLE))))
def test_finder_agrees_with_wave_of(drawn: list[tuple[set[int], int]]) -> None:
    waves = [Wave(nodes=tuple(f"n{n}" for n in names), share=s) for names, s in drawn]
    rollout = a.rollout(waves=(*waves, ALL))
    find = finder("web", rollout)
    for name in (f"n{n}" for n in range(12)):
        assert find(name) == wave_of("web", rollout, name)


@pytest.mark.parametrize(
    ("limit", "count", "expected"),
    [
        (Limit(count=2), 10, 2),
        (Limit(), 10, 0),
        (Limit(share=2500), 10, 2),
        (Limit(share=2500), 3, 1),
        (Limit(share=WHOLE), 10, 10),
    ],
)
def test_limit_is_a_count_or_a_share(limit: Limit, count: int, expected: int) -> None:
    """A share is rounded down, but to at least 1."""
    assert allowed(limit, count) == expected


def test_valid_rollout_has_no_problem() -> None:
    waves = (Wave(nodes=("n1",)), Wave(share=1000), Wave(nodes=("n9",), share=1000))
    assert problem(a.rollout()) == ""
    assert problem(a.rollout(waves=(*waves, ALL))) == ""


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        (
            {"waves": (Wave(share=9999),)},
            "the last wave is not the whole fleet; it must cover 100% of the devices",
        ),
        (
            {"waves": (Wave(share=2000), Wave(nodes=("n1",), share=1000), ALL)},
            "wave 2 covers a smaller share of the fleet than wave 1",
        ),
        ({"waves": (ALL, ALL)}, "wave 1 is the whole fleet, so wave 2 would be empty"),
        ({"waves": (Wave(), ALL)}, "wave 1 adds no device"),
        ({"waves": (Wave(nodes=("n1",)), Wave(nodes=("n1",)), ALL)}, "wave 2 adds no device"),
        (
            {"max_unavailable": Limit(count=1, share=1000)},
            "max_unavailable cannot be both a count and a percentage",
        ),
        (
            {"max_unavailable": Limit(), "order": "stop-first"},
            "max_unavailable is 0, but stop-first makes each replica unavailable",
        ),
        (
            {"healthy_for": 60.0, "progress_deadline": 30.0},
            "healthy_for (60 s) must be shorter than progress_deadline (30 s)",
        ),
    ],
)
def test_invalid_rollout_is_explained(changes: dict[str, Any], expected: str) -> None:
    assert problem(a.rollout(**changes)) == expected
