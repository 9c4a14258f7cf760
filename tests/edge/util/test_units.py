"""Exact and rounded formatting of sizes and durations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.manifest import scalars
from edge.model import MIB
from edge.util import units


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (32 * MIB, "32MiB"),
        (1536 * MIB, "1536MiB"),
        (2048 * MIB, "2GiB"),
        (1024, "1KiB"),
        (1500, "1500"),
        (0, "0"),
    ],
)
def test_exact_size_uses_the_largest_exact_unit(count, text):
    assert units.format_exact_size(count) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (90.0, "90s"),
        (120.0, "2m"),
        (7200.0, "2h"),
        (0.5, "500ms"),
        (0.0, "0s"),
        (0.0001, "0.0001s"),
    ],
)
def test_exact_duration_uses_the_largest_exact_unit(seconds, text):
    assert units.format_exact_duration(seconds) == text


@given(st.integers(0, 2**53 - 1))
def test_exact_size_parses_back_to_the_same_value(count):
    text = units.format_exact_size(count)
    assert scalars.size_parser(0)(int(text) if text.isdigit() else text) == count


@given(st.integers(0, 10**9))
def test_exact_duration_parses_back_to_the_millisecond(thousandths):
    text = units.format_exact_duration(thousandths / 1000)
    assert scalars.duration_parser(0, 1e9)(text) == thousandths / 1000


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0 B"), (1229, "1.2 KiB"), (394 * MIB, "394 MiB"), (28 * 1024 * MIB, "28 GiB")],
)
def test_format_size_picks_a_fitting_unit(count, text):
    assert units.format_size(count) == text


@pytest.mark.parametrize(
    ("count", "text"), [(0, "0 MiB"), (3_565_158, "3.4 MiB"), (120 * MIB, "120 MiB")]
)
def test_format_mib_shows_a_decimal_for_small_values(count, text):
    assert units.format_mib(count) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-1, "0 s"),
        (42.4, "42 s"),
        (200, "3 min 20 s"),
        (180, "3 min"),
        (7200, "2 h"),
        (9000, "2 h 30 min"),
    ],
)
def test_format_duration_uses_one_or_two_units(seconds, text):
    assert units.format_duration(seconds) == text


def test_batches_keep_the_order_and_both_limits() -> None:
    items = ["aa", "bb", "ccc", "dd", "oversized", "e", "f", "g"]
    batches = units.batch_by_size(items, len, 5, 2, separator_size=1)
    assert list(batches) == [("aa", "bb"), ("ccc",), ("dd",), ("oversized",), ("e", "f"), ("g",)]
