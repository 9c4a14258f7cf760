"""Rollback protection and jump limits of version counters."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.trust.ledger import Head
from edge.trust.versions import SEQUENCE_JUMP_MAX, VERSION_JUMP_MAX, check_document_version
from tests.support import builders as a

N1 = a.Device("n1")
small = st.integers(0, 2**53 - 1)
counters = st.tuples(small, small, small)


def reason(document, held: tuple[int, ...] | None, digest="sha256:x") -> str:
    """Return the reason code, "" if the counter is accepted."""
    head = None if held is None else Head(counter=held, digest=digest)
    refused = check_document_version(document, a.digest(document), head)
    return refused.reason if refused else ""


def beacon_at(counter: tuple[int, int, int]):
    """Return a beacon with this counter."""
    generation, term, seq = counter
    return a.beacon(seq, generation=generation, term=term)


@pytest.mark.parametrize(
    ("version", "held", "expected"),
    [
        (1, None, ""),
        (VERSION_JUMP_MAX, None, ""),
        (VERSION_JUMP_MAX + 1, None, "counter-jump"),
        (2, (1,), ""),
        (1, (2,), "rolled-back"),
        (0, (2,), "rolled-back"),
        (2, (2,), "conflict"),
        (5 + VERSION_JUMP_MAX, (5,), ""),
        (6 + VERSION_JUMP_MAX, (5,), "counter-jump"),
        (2**53 - 1, (2**53 - 2,), ""),
    ],
)
def test_a_version_must_increase_within_the_jump_limit(version, held, expected):
    assert reason(a.deployment("web", version), held) == expected


def test_the_same_digest_is_no_conflict():
    document = a.deployment("web", 2)
    assert reason(document, (2,), digest=a.digest(document)) == ""


@pytest.mark.parametrize(
    ("counter", "held", "expected"),
    [
        ((1, 1, 2), (1, 1, 1), ""),
        ((1, 1, 1), (1, 1, 2), "rolled-back"),
        ((1, 2, 1), (1, 1, 99), ""),
        ((2, 1, 1), (1, 99, 99), ""),
        ((1, 99, 99), (2, 1, 1), "rolled-back"),
        ((1, 1, 1 + SEQUENCE_JUMP_MAX), (1, 1, 1), ""),
        ((1, 1, 2 + SEQUENCE_JUMP_MAX), (1, 1, 1), "counter-jump"),
        ((1, 2 + VERSION_JUMP_MAX, 1), (1, 1, 1), "counter-jump"),
        ((2 + VERSION_JUMP_MAX, 1, 1), (1, 1, 1), "counter-jump"),
        ((1, 1, SEQUENCE_JUMP_MAX), None, ""),
        ((1, 1, SEQUENCE_JUMP_MAX + 1), None, "counter-jump"),
        ((VERSION_JUMP_MAX + 1, 1, 1), None, "counter-jump"),
    ],
)
def test_compares_generation_then_term_then_sequence(counter, held, expected):
    assert reason(beacon_at(counter), held) == expected


def test_a_device_that_was_off_for_years_catches_up_in_one_step():
    assert reason(a.deployment("web", 40_000), (3,)) == ""
    assert reason(a.beacon(50_000_000), (1, 1, 7)) == ""


def test_a_floor_with_fewer_numbers_still_applies():
    """The join file knows one number for each stream."""
    assert reason(beacon_at((3, 1, 1)), (2,)) == ""
    assert reason(beacon_at((1, 1, 1)), (2,)) == "rolled-back"


@given(counters, counters)
def test_an_older_counter_is_always_rolled_back(first, second):
    older, newer = sorted((first, second))
    if older != newer:
        assert reason(beacon_at(older), newer) == "rolled-back"


@given(counters, counters)
def test_an_accepted_counter_is_always_newer(counter, held):
    if not reason(beacon_at(counter), held):
        assert counter > held


@given(st.integers(0, VERSION_JUMP_MAX), st.integers(1, 2**40))
def test_the_successor_of_any_accepted_first_version_is_reachable(held, newcomer):
    if not reason(a.deployment("web", newcomer), None):
        assert reason(a.deployment("web", newcomer + 1), (max(held, 1),)) != "counter-jump"
