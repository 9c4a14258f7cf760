"""Decides whether conmon deleted a whole log file between two that still exist.

The files are not numbered, so only times can show that. conmon gives one timestamp to all lines of
one read from the container, and takes it before it replaces a full file. So the first line of a
file's direct successor is no later than that replacement.
"""

from typing import NamedTuple

CLOCK_TICK = 20_000_000
"""Nanoseconds by which the kernel's file times may lag behind conmon's timestamps."""
BURST_BYTES = 16 * 1024
"""A container that writes this much within a tick may fill a whole file within the next."""


class FileEnd(NamedTuple):
    """The times at the end of a log file, in nanoseconds since the epoch."""

    last_line: int
    tail: int
    """The time of the first line in the last `BURST_BYTES`; 0 for a smaller file."""
    replaced: int | None
    """When conmon replaced the file; None if the daemon had renamed it before."""


def is_gap(end: FileEnd, next_line: int) -> bool:
    """Return whether lines may be missing between a file and the first line of the next one."""
    if next_line == end.last_line:
        return False
    is_burst = end.last_line - end.tail < CLOCK_TICK
    if end.replaced is None:
        return is_burst
    return next_line > end.replaced + (0 if is_burst else CLOCK_TICK)
