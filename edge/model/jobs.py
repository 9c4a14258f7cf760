"""The job status that a device reports with a replica."""

from typing import Annotated

from edge.model.value import Since, Value
from edge.names import Counter, Seconds, Short


class JobStatus(Value, frozen=True):
    """A job's next run and last finished run; times are epoch seconds, or 0."""

    next_at: Seconds = 0.0
    run: Short = ""
    outcome: Short = ""
    """The result of the last finished run: ``done``, ``failed`` or ``interrupted``."""
    ended_at: Seconds = 0.0
    took: Seconds = 0.0
    done_at: Seconds = 0.0
    """When the job last succeeded (exit code 0)."""
    turn: Short = ""
    """Why a dependent job has not run in its workflow's latest run.

    The value is ``waiting`` or ``passed over`` (skipped).
    """
    failures: Annotated[Counter, Since(11)] = 0
    """How many of the latest runs failed in a row, as far as the history goes."""
