"""The note in which voters record a ``strict`` job's last attempt.

``night/backup@2026-12-18T02:00Z#1`` means that attempt 1 has started. A trailing ``!``
means that the run has finished.
"""

from typing import NamedTuple

FINISHED_SUFFIX = "!"


class VoterNote(NamedTuple):
    """The last attempt of a job that was started on any device."""

    run: str
    attempts: int
    is_over: bool


def started_note(run: str, attempt: int) -> str:
    """Return the note to record before an attempt starts."""
    return f"{run}#{attempt}"


def finished_note(run: str, attempts: int) -> str:
    """Return the note that says that a run must not be tried again."""
    return f"{started_note(run, attempts)}{FINISHED_SUFFIX}"


def parse_note(text: str) -> VoterNote | None:
    """Parse a note; return None if it is empty or invalid."""
    run, _, number = text.removesuffix(FINISHED_SUFFIX).rpartition("#")
    if not run or not (number.isascii() and number.isdecimal()):
        return None
    return VoterNote(run, int(number[:9]), text.endswith(FINISHED_SUFFIX))
