"""Reports a pull's source and progress to the daemon."""

from collections.abc import Callable

from node.images.registry_proxy.messages import ProxyMessage, PullProgress
from node.images.registry_proxy.source import ProgressReporter

SOURCE_REPORT_DELAY = 2.0
"""Seconds before a pull names its source. A quick pull is not worth a report to the hub."""
HEARTBEAT_INTERVAL = 5.0
"""Seconds between messages that only show the daemon that data is still arriving."""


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
        self._request_id, self._reporter, self._send = request_id, reporter, send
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
