"""Merges the log lines of many containers in time order.

One container's lines arrive in order, but lines of different containers can arrive out of order
because devices send with a delay. So each line is buffered briefly. Past log lines are held until
every source has sent all of its past lines, unless a device is down.
"""

from collections.abc import Iterable

from msgspec import Struct, field

from edge.ctl.logs.lines import LogLine, LogTarget
from node.logs.records import NANOS_PER_SECOND

REORDER_DELAY = 0.3
"""Seconds that a line is buffered; a device polls for new lines every 0.1 s."""
INITIAL_LINES_TIMEOUT = 2.0
"""Seconds that the first lines wait for sources that have sent nothing."""
MIN_CORRECTED_CLOCK_SKEW = 5.0
"""Seconds; a smaller offset may just be the latency of the response."""


class LogMerger(Struct, kw_only=True):
    """Buffers lines and releases them in order; ``now`` is a monotonic clock."""

    started_at: float
    awaited: set[LogTarget]
    """The sources that have not yet sent their whole backlog."""
    delay: float = REORDER_DELAY
    _has_begun: bool = False
    _waiting: list[tuple[float, LogLine]] = field(default_factory=list)
    """Each line with its arrival time."""
    _behind: dict[str, int] = field(default_factory=dict)
    """Device → nanoseconds that its clock is behind, if it is skewed."""

    def add(self, lines: Iterable[LogLine], now: float) -> None:
        """Buffer lines that have just arrived."""
        self._waiting += [(now, line) for line in lines]

    def mark_source_caught_up(self, log: LogTarget) -> None:
        """Record that a log source has sent all of its past lines, or never will."""
        self.awaited.discard(log)

    def set_clock_offset(self, node: str, behind: float) -> None:
        """Note how many seconds a device's clock is behind this machine's."""
        if abs(behind) > MIN_CORRECTED_CLOCK_SKEW:
            self._behind[node] = int(behind * NANOS_PER_SECOND)

    def pop_lines_ready_to_print(self, now: float, *, is_over: bool = False) -> list[LogLine]:
        """Return the lines whose reorder delay is over, oldest first; all if ``is_over``."""
        if not self._has_begun and not is_over:
            if self.awaited and now < self.started_at + INITIAL_LINES_TIMEOUT:
                return []
            self._has_begun = is_over = True
        came_before = float("inf") if is_over else now - self.delay
        old = [self._at(line) for came_at, line in self._waiting if came_at <= came_before]
        if not old:
            return []
        newest = max(old)
        due = [line for _, line in self._waiting if self._at(line) <= newest]
        self._waiting = [each for each in self._waiting if self._at(each[1]) > newest]
        return sorted(due, key=self._at)

    def _at(self, line: LogLine) -> int:
        return line.at + self._behind.get(line.node, 0)
