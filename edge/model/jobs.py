"""What a device reports of a job, beside the state of its replica."""

from edge.model.value import Value
from edge.names import Seconds, Short


class JobStatus(Value, frozen=True):
    """A job's next run, and its last one that is over; times since the epoch, or 0."""

    next_at: Seconds = 0.0
    run: Short = ""
    outcome: Short = ""
    """``done``, ``failed`` or ``interrupted``."""
    ended_at: Seconds = 0.0
    took: Seconds = 0.0
    done_at: Seconds = 0.0
    """When a run last ended with 0."""
    turn: Short = ""
    """Of a step without a part in the newest run: ``waiting`` or ``passed over``."""
