"""The text in which a site's lease quorum stores the last attempt of an at-most-once job.

``night/backup@2026-12-18T02:00Z#1`` means that attempt 1 has started. A trailing ``!`` means that
the run has finished.
"""

from typing import NamedTuple

RUN_FINISHED_SUFFIX = "!"


class LastJobAttempt(NamedTuple):
    """The last attempt of a job that any device started, as stored by the lease quorum."""

    run: str
    attempts: int
    is_over: bool


def encode_attempt_started(run: str, attempt: int) -> str:
    """Return the text that the lease quorum stores before an attempt of a job starts."""
    return f"{run}#{attempt}"


def encode_run_finished(run: str, attempts: int) -> str:
    """Return the text that the lease quorum stores so that no device repeats a finished run."""
    return f"{encode_attempt_started(run, attempts)}{RUN_FINISHED_SUFFIX}"


def parse_last_attempt(text: str) -> LastJobAttempt | None:
    """Parse the last job attempt that the lease quorum stored; None if empty or invalid."""
    run, _, number = text.removesuffix(RUN_FINISHED_SUFFIX).rpartition("#")
    if not run or not (number.isascii() and number.isdecimal()):
        return None
    return LastJobAttempt(run, int(number[:9]), text.endswith(RUN_FINISHED_SUFFIX))
