"""The job status that a device reports with a replica."""

from edge.model.value import Value
from edge.names import Seconds, Short


class JobStatus(Value, frozen=True):
    """A job's next run and last finished run; times are epoch seconds, or 0."""

    next_at: Seconds = 0.0
    run: Short = ""
    outcome: Short = ""
    """``done``, ``failed`` or ``interrupted``."""
    ended_at: Seconds = 0.0
    took: Seconds = 0.0
    done_at: Seconds = 0.0
    """When a run last exited with 0."""
    turn: Short = ""
    """For a step that has not run in the newest run: ``waiting`` or ``passed over``."""
