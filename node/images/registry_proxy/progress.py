"""Reports a pull's source and progress to the daemon."""

from collections.abc import Callable

from msgspec import Struct

from edge.util.units import MIB
from node.images.registry_proxy.messages import ProxyMessage, PullProgress

PROGRESS_INTERVAL = 15.0
"""Seconds between progress messages, which each cost a report to the hub."""
MIN_PROGRESS_FRACTION = 0.1
"""The fraction of the image that must arrive between progress messages."""
SOURCE_REPORT_DELAY = 2.0
"""Seconds before a pull names its source. A quick pull is not worth a report to the hub."""
HEARTBEAT_INTERVAL = 5.0
"""Seconds between messages that only show the daemon that data is still arriving."""


class ProgressReporter(Struct):
    """Rate-limits the progress messages of a pull; times are monotonic."""

    total: int
    reported_at: float
    _received: int = 0
    _reported: int = 0

    def skip_rate_limit_once(self) -> None:
        """Skip the rate limit once, so that progress replaces a "waiting" message."""
        self._reported = -self.total
        self.reported_at -= PROGRESS_INTERVAL

    def count_received_bytes(self, size: int, now: float) -> str:
        """Count received bytes; return "12 of 50 MiB" if a message is due, or ""."""
        self._received += size
        is_time = now >= self.reported_at + PROGRESS_INTERVAL
        if not is_time or self._received < self._reported + MIN_PROGRESS_FRACTION * self.total:
            return ""
        self._reported = self._received
        self.reported_at = now
        return f"{self._received / MIB:.0f} of {self.total / MIB:.0f} MiB"


class PullProgressTracker:
    """Turns received bytes into rate-limited `PullProgress` messages."""

    def __init__(
        self,
        request_id: str,
        reporter: ProgressReporter,
        send: Callable[[ProxyMessage], None],
        clock: Callable[[], float],
    ) -> None:
        self._clock = clock
        self._request_id = request_id
        self._reporter = reporter
        self._send = send
        self._began_at = self._sent_at = self._clock()
        self._source_name = ""

    def count(self, size: int, source_name: str) -> None:
        """Count received bytes; ``source_name`` is "" for a registry."""
        now = self._clock()
        if source_name != self._source_name and now >= self._began_at + SOURCE_REPORT_DELAY:
            self._source_name = source_name
            self._reporter.skip_rate_limit_once()
        text = self._reporter.count_received_bytes(size, now)
        if text and source_name:
            text = f"from {source_name}, {text}"
        if text or now >= self._sent_at + HEARTBEAT_INTERVAL:
            self._sent_at = now
            self._send(PullProgress(id=self._request_id, words=text, has_new_data=True))
