"""The text in which a site's lease quorum stores the attempts of an at-most-once job.

``night/backup@2026-12-18T02:00Z#1`` means that attempt 1 has started. A trailing ``!`` means that
the run has finished.

The counts of other runs follow as further digits, after the attempt has been padded to nine. Older
releases read only those nine, and their voters store the whole text.
"""

from collections.abc import Iterable
from typing import NamedTuple

from edge.model.handovers import ATTEMPTS_LIMIT, RunAttempts
from edge.runs import attempts

RUN_FINISHED_SUFFIX = "!"
ATTEMPT_DIGITS = 9


class LastJobAttempt(NamedTuple):
    """The last attempt of a job that any device started, as stored by the lease quorum."""

    run: str
    attempts: int
    is_over: bool
    others: tuple[RunAttempts, ...] = ()

    @property
    def counts(self) -> tuple[RunAttempts, ...]:
        number = min(self.attempts, ATTEMPTS_LIMIT - 1)
        own = RunAttempts(run=attempts.run_id(self.run), attempts=number, is_done=self.is_over)
        return (*self.others, own)


def encode_attempt_started(run: str, attempt: int, known: Iterable[RunAttempts] = ()) -> str:
    """Return the text that the lease quorum stores before an attempt of a job starts."""
    own = RunAttempts(run=attempts.run_id(run), attempts=attempt)
    others = attempts.encode_digits(e for e in attempts.merge((*known, own)) if e.run != own.run)
    return f"{run}#{attempt:0{ATTEMPT_DIGITS}}{others}" if others else f"{run}#{attempt}"


def encode_run_finished(run: str, attempt: int, known: Iterable[RunAttempts] = ()) -> str:
    """Return the text that the lease quorum stores so that no device repeats a finished run."""
    return f"{encode_attempt_started(run, attempt, known)}{RUN_FINISHED_SUFFIX}"


def parse_last_attempt(text: str) -> LastJobAttempt | None:
    """Parse the last job attempt that the lease quorum stored; None if empty or invalid."""
    run, _, number = text.removesuffix(RUN_FINISHED_SUFFIX).rpartition("#")
    if not run or not (number.isascii() and number.isdecimal()):
        return None
    others = tuple(attempts.decode_digits(number[ATTEMPT_DIGITS:]))
    is_over = text.endswith(RUN_FINISHED_SUFFIX)
    return LastJobAttempt(run, int(number[:ATTEMPT_DIGITS]), is_over, others)
