"""Parses five-field cron expressions, as in crontab(5).

Lists, ranges and steps are supported, with numbers only. As in cron, a day must match
both day fields, or either one if neither starts with ``*``. Sunday is 0 and 7.
"""

import re
from collections.abc import Iterator
from datetime import date
from functools import lru_cache
from typing import NamedTuple

MINUTES_OF_HOUR = 60
SUNDAY = 7
DAYS_MAX = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
"""The number of days in each month of a leap year."""
FIELDS = (
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day", 1, 31),
    ("month", 1, 12),
    ("weekday", 0, SUNDAY),
)

_PART = r"(?a)(?:\*|(?P<first>\d{1,2})(?:-(?P<last>\d{1,2}))?)(?:/(?P<step>\d{1,2}))?"


class Crontab(NamedTuple):
    """A parsed cron expression: the values that each field allows."""

    times: tuple[int, ...]
    """The scheduled times of day in minutes since midnight, ascending."""
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    """The scheduled days of the week, from 1 (Monday) to 7 (Sunday)."""
    is_either: bool
    """Whether matching either the day of the month or the day of the week is enough."""
    is_hourly: bool = False
    """Whether the hour field is an interval (``*``, ``*/2``), not fixed times."""

    def holds(self, day: date) -> bool:
        """Return whether the expression matches this date."""
        if day.month not in self.months:
            return False
        is_day = day.day in self.days
        is_weekday = day.isoweekday() in self.weekdays
        return is_day or is_weekday if self.is_either else is_day and is_weekday

    @property
    def is_never(self) -> bool:
        """Return whether no date can ever match, as with 30 February."""
        if self.is_either:
            return False
        longest = max(DAYS_MAX[month - 1] for month in self.months)
        return longest < min(self.days)


@lru_cache(maxsize=256)
def read(text: str) -> Crontab:
    """Parse a cron expression; raise ValueError with a message for the user."""
    words = text.split()
    if len(words) != len(FIELDS):
        names = " ".join(name for name, _, _ in FIELDS)
        problem = f"cannot read cron expression {text!r}: it has {len(words)} fields"
        raise ValueError(f"{problem}, write five: {names}")
    pairs = zip(words, FIELDS, strict=True)
    numbers = (frozenset(_numbers(word, *field)) for word, field in pairs)
    minutes, hours, days, months, weekdays = numbers
    return Crontab(
        times=tuple(
            hour * MINUTES_OF_HOUR + minute for hour in sorted(hours) for minute in sorted(minutes)
        ),
        days=days,
        months=months,
        weekdays=frozenset(number or SUNDAY for number in weekdays),
        is_either=not (words[2].startswith("*") or words[4].startswith("*")),
        is_hourly="*" in words[1] or "/" in words[1],
    )


def _numbers(word: str, name: str, low: int, high: int) -> Iterator[int]:
    for part in word.split(","):
        match = re.fullmatch(_PART, part)
        if match is None:
            advice = 'write "*", "5", "1-5", "*/15", "1-30/2" or a list of these'
            raise ValueError(f"cannot read the {name} {part!r}: {advice}")
        first, last = _range(match, low, high)
        if not low <= first <= last <= high:
            problem = f"numbers must be from {low} to {high}, with the lowest first in a range"
            raise ValueError(f"cannot use the {name} {part!r}: {problem}")
        step = int(match["step"] or 1)
        if not step or (match["step"] and first == last):
            problem = "a step must follow a range or *, and must be at least 1"
            raise ValueError(f"cannot use the {name} {part!r}: {problem}")
        yield from range(first, last + 1, step)


def _range(match: re.Match[str], low: int, high: int) -> tuple[int, int]:
    if match["first"] is None:
        return low, high
    first = int(match["first"])
    return first, int(match["last"] or first)
