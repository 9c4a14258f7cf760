"""Converters for scalar values: no coercion, and advice in every error."""

import datetime as dt
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.manifest import scalars

MEMORY = scalars.size_parser(0)
DURATION = scalars.duration_parser(0, 86400)


def refusal(convert: Callable[[object], object], value: object) -> str:
    """Return the error message of a converter."""
    with pytest.raises(ValueError, match=r"^cannot ") as caught:
        convert(value)
    return str(caught.value)


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("32MiB", 33554432),
        ("1.5GiB", 1610612736),
        ("64 KiB", 65536),
        ("1KB", 1000),
        ("2MB", 2000000),
        ("1GB", 1000000000),
        (4096, 4096),
    ],
)
def test_parses_a_size(text: object, count: int) -> None:
    assert MEMORY(text) == count


@pytest.mark.parametrize(
    "value", ["500k", "32mib", "32", "MiB", "-1MiB", "1e3MiB", 1.5, True, [], "٣MiB"]
)
def test_rejects_an_unknown_size_unit(value: object) -> None:
    """A plain k may mean 1000 or 1024."""
    assert '"32MiB"' in refusal(MEMORY, value)


def test_tiny_size_asks_for_a_unit() -> None:
    assert "is a unit missing?" in refusal(scalars.size_parser(1024), 32)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("2s", 2.0), ("500ms", 0.5), ("1m", 60.0), ("1h", 3600.0), ("1.5s", 1.5), (3, 3.0)],
)
def test_parses_a_duration(text: object, seconds: float) -> None:
    assert DURATION(text) == seconds


def test_adds_the_parts_of_a_duration() -> None:
    assert DURATION("1m30.1s5ms") == 90.105


@pytest.mark.parametrize(
    "value", ["2", "2 days", "1h30", "s", True, float("nan"), float("inf"), 10**400]
)
def test_rejects_an_invalid_duration(value: object) -> None:
    """NaN compares false with every limit, so it needs its own check."""
    assert '"2s"' in refusal(DURATION, value)


def test_duration_out_of_range_names_the_range() -> None:
    assert "from 0.1 to 5 seconds" in refusal(scalars.duration_parser(0.1, 5), "6s")


@pytest.mark.parametrize("value", [0, "0", 1.0, None, "true"])
def test_boolean_must_be_true_or_false(value: object) -> None:
    assert "true or false" in refusal(scalars.parse_bool, value)


def test_true_is_not_an_integer() -> None:
    assert "whole number" in refusal(scalars.int_parser(0, 9), value=True)


@pytest.mark.parametrize("value", [-1, 10])
def test_rejects_a_number_out_of_range(value: int) -> None:
    assert "from 0 to 9" in refusal(scalars.int_parser(0, 9), value)


def test_rejects_a_nul_character() -> None:
    """It would truncate a program's argument."""
    assert "NUL" in refusal(scalars.parse_text, "a\0b")


def test_rejects_long_text() -> None:
    assert "the limit is 3" in refusal(lambda value: scalars.parse_text(value, 3), "abcd")


def test_misspelt_choice_gets_a_suggestion() -> None:
    assert 'did you mean "bridge"?' in refusal(scalars.choice_parser(["bridge"]), "brigde")


def test_unknown_choice_lists_all_options() -> None:
    assert '"a", "b"' in refusal(scalars.choice_parser(["a", "b"]), "zzz")


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (True, "true"),
        (3, "3"),
        pytest.param(16**5000, "a number this large", id="huge"),
        ("ä", '"ä"'),
        ("\x9b31m", '"\\u009b31m"'),
        ({}, "a table"),
        ([], "a list"),
        (dt.date(2027, 1, 1), "a date or time"),
    ],
)
def test_quotes_a_value_as_toml(value: object, text: str) -> None:
    assert scalars.quote_value(value) == text


def test_shortens_a_long_value() -> None:
    assert len(scalars.quote_value("x" * 1000)) == scalars.MAX_QUOTED_CHARS + 1


@given(st.integers(0, 2**40), st.sampled_from(["KiB", "MiB", "KB", "MB"]))
def test_integer_size_is_exact(count: int, unit: str) -> None:
    one = MEMORY(f"1{unit}")
    if count * one <= scalars.MAX_SAFE_INT:
        assert MEMORY(f"{count}{unit}") == count * one
