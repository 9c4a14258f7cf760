"""The batches that wait for a commit, and the limits on what one device may send."""

from collections import Counter, deque

from edge.telemetry.series import BATCH_MAX_BYTES, READING_AGE_MAX
from edge.util.rate_limit import RateLimit, TokenBucket
from edge.util.units import MIB, MINUTE

QUEUE_MAX_BYTES = 32 * MIB
BATCHES_PER_DEVICE_MAX = 32
COMMIT_BYTES = 16 * BATCH_MAX_BYTES
"""Limits how long the checks of one commit block the event loop."""
POINT_BYTES = 50
POINTS_PER_SECOND = 1.5 / MINUTE
BACKLOG_POINTS_MAX = READING_AGE_MAX / MINUTE
"""Both are for each series that a device may record."""


class BatchQueue:
    """Keeps batches encoded, which takes a sixth of the memory."""

    def __init__(self) -> None:
        self.size = 0
        """Bytes in the queue."""
        self._batches: deque[tuple[str, bytes]] = deque()
        self._counts: Counter[str] = Counter()
        self._budgets: dict[str, TokenBucket] = {}

    def add(self, node: str, payload: bytes, uptime: float) -> bool:
        """Queue a batch; return False if the device must send it again later."""
        if self._counts[node] >= BATCHES_PER_DEVICE_MAX or self.size >= QUEUE_MAX_BYTES:
            return False
        if node in self._budgets and not self._budgets[node].take(uptime):
            return False
        self._batches.append((node, payload))
        self._counts[node] += 1
        self.size += len(payload)
        return True

    def take(self) -> list[tuple[str, bytes]]:
        """Remove the oldest batches for the next transaction, about `COMMIT_BYTES` in all.

        Each batch is returned with its device's name.
        """
        batches = []
        remaining = max(self.size - COMMIT_BYTES, 0)
        while self.size > remaining:
            node, payload = self._batches.popleft()
            self._counts[node] -= 1
            self.size -= len(payload)
            batches.append((node, payload))
        return batches

    def charge(self, node: str, points: int, series_max: int, max_size: int, uptime: float) -> None:
        """Count stored points, so that one device's burst fills at most a quarter of the file."""
        burst = min(series_max * BACKLOG_POINTS_MAX, max_size / POINT_BYTES / 4)
        rate = RateLimit(burst=burst, per_second=series_max * POINTS_PER_SECOND)
        budget = self._budgets.setdefault(node, TokenBucket(rate, filled_at=uptime))
        budget.rate = rate  # a new limit must not refill the bucket
        budget.tokens -= points
