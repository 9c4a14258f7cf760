"""The note in which voters record a ``strict`` job's last attempt.

``night/backup@2026-12-18T02:00Z#1`` means that attempt 1 has started. A trailing ``!``
means that the run has finished.
"""

from typing import NamedTuple

ENDED = "!"


class Begun(NamedTuple):
    """The last attempt of a job that was started on any device."""

    run: str
    attempts: int
    is_over: bool


def begun(run: str, attempt: int) -> str:
    """Return the note to record before an attempt starts."""
    return f"{run}#{attempt}"


def ended(run: str, attempts: int) -> str:
    """Return the note that says that a run must not be tried again."""
    return f"{begun(run, attempts)}{ENDED}"


def read(text: str) -> Begun | None:
    """Parse a note; return None if it is empty or invalid."""
    run, _, number = text.removesuffix(ENDED).rpartition("#")
    if not run or not (number.isascii() and number.isdecimal()):
        return None
    return Begun(run, int(number[:9]), text.endswith(ENDED))
