"""Converters for scalar values: strings, booleans, numbers, sizes and durations.

Each takes a raw TOML value and returns the parsed value, or raises ValueError with a
message that starts with "cannot" and says what to write instead. Nothing is coerced:
``"3"`` is not a number, ``1`` is not true, and a size with an unknown unit is rejected.
"""

import math
from collections.abc import Callable, Sequence
from typing import TypeGuard
lazy import json

from edge.util.text_utils import closest_match
from edge.util.units import parse_seconds, try_parse_size

MAX_QUOTED_CHARS = 60  # keeps an error message on one line
MAX_SHORT_TEXT_CHARS = 256  # `edge.names.Short`
MAX_TEXT_CHARS = 4096  # `edge.names.Text`
MAX_SAFE_INT = 2**53 - 1  # the largest integer that every JSON parser can hold

# Digits are bounded: int() of a very long number is slow, and Python rejects it.


def is_integer(value: object) -> TypeGuard[int]:
    """Return whether a value is a TOML integer; in Python, a bool is an int too."""
    return isinstance(value, int) and not isinstance(value, bool)


def quote_value(value: object) -> str:
    """Format a value for an error message: shortened, and in TOML syntax."""
    if is_integer(value):
        # str() of an int of more than 4,300 digits raises.
        return str(value) if abs(value) <= MAX_SAFE_INT else "a number this large"
    if isinstance(value, dict):
        return "a table"
    if isinstance(value, list):
        return "a list"
    if isinstance(value, (str, bool, float)):
        # Escape terminal control characters.
        is_plain = isinstance(value, str) and value.isprintable()
        text = json.dumps(value, ensure_ascii=not is_plain)
        return text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}…"
    return "a date or time"


def invalid_value_error(value: object, advice: str) -> ValueError:
    """Return the error for an invalid value, with advice on how to fix it."""
    return ValueError(f"cannot use {quote_value(value)}: {advice}")


def parse_text(value: object, max_length: int = MAX_TEXT_CHARS) -> str:
    """Return a string that is short enough and has no NUL, which would truncate it."""
    if not isinstance(value, str):
        raise invalid_value_error(value, "write text in quotes")
    if len(value) > max_length:
        advice = "shorten it" + (", or use a mounted file" if max_length >= MAX_TEXT_CHARS else "")
        raise invalid_value_error(value, f"the limit is {max_length} characters; {advice}")
    if "\0" in value:
        raise invalid_value_error(value, "a NUL character cannot be passed to a program")
    return value


def parse_bool(value: object) -> bool:
    if not isinstance(value, bool):
        raise invalid_value_error(value, "write true or false, without quotes")
    return value


def int_parser(low: int, high: int) -> Callable[[object], int]:
    """Return a converter for integers from ``low`` to ``high``."""

    def convert(value: object) -> int:
        if not is_integer(value):
            raise invalid_value_error(value, f"write a whole number from {low} to {high}")
        if not low <= value <= high:
            raise invalid_value_error(value, f"must be from {low} to {high}")
        return value

    return convert


def number_parser(low: float, high: float) -> Callable[[object], float]:
    """Return a converter for numbers from ``low`` to ``high``."""

    def convert(value: object) -> float:
        return _check_range(_number(value, "write a number"), low, high, value)

    return convert


def choice_parser[L: str](options: Sequence[L]) -> Callable[[object], L]:
    """Return a converter that accepts one of ``options``."""

    def convert(value: object) -> L:
        word = parse_text(value)
        for option in options:
            if option == word:
                return option
        near = closest_match(word, options)
        hint = f"did you mean {quote_value(near)}?" if near else ""
        choices = ", ".join(map(quote_value, options))
        raise invalid_value_error(value, hint or f"write one of {choices}")

    return convert


def size_parser(low: int) -> Callable[[object], int]:
    """Return a converter for sizes in bytes: ``"32MiB"``, or a bare integer."""

    def convert(value: object) -> int:
        count = _size(value)
        if not low <= count <= MAX_SAFE_INT:
            raise invalid_value_error(value, f"must be at least {low} bytes; is a unit missing?")
        return count

    return convert


def _size(value: object) -> int:
    if is_integer(value):
        return value
    count = try_parse_size(value) if isinstance(value, str) else None
    if count is None:
        raise invalid_value_error(value, 'write a size such as "32MiB" (KiB MiB GiB, KB MB GB)')
    return count


def duration_parser(low: float, high: float) -> Callable[[object], float]:
    """Return a converter for durations in seconds: ``"500ms"``, or a bare number."""

    def convert(value: object) -> float:
        return _check_range(_duration(value), low, high, value, " seconds")

    return convert


def _duration(value: object) -> float:
    advice = 'write a duration such as "2s" (ms s m h d), or seconds as a number'
    if not isinstance(value, str):
        return _number(value, advice)
    try:
        return parse_seconds(value)
    except ValueError:
        raise invalid_value_error(value, advice) from None


def _number(value: object, advice: str) -> float:
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise invalid_value_error(value, advice)
    if isinstance(value, int) and abs(value) > MAX_SAFE_INT:
        raise invalid_value_error(value, advice)  # float() of it may overflow
    if not math.isfinite(value):
        raise invalid_value_error(value, advice)
    return float(value)


def _check_range(value: float, low: float, high: float, given: object, unit: str = "") -> float:
    if not low <= value <= high:
        raise invalid_value_error(given, f"must be from {low:g} to {high:g}{unit}")
    return value
