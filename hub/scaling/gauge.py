"""How busy the replicas of one workload are, and whether that calls for another number.

- One more after `MORE_AFTER` above the target; one fewer after `FEWER_AFTER` in which
  the others would have stayed well below it. Without that patience the number flutters.
- Only time that figures tell of counts: silence changes nothing.
- A device that lies is believed no more than its replicas' limits allow.

A gauge belongs to one set of replicas; when that changes, a new one begins.
"""

from collections.abc import Mapping

from msgspec import Struct, field

MORE_AFTER = 90.0
FEWER_AFTER = 1800.0
MARGIN = 0.8
"""Of the target: what is left after one went must not call for it again."""
STALE_AFTER = 1500.0
"""Seconds for which a figure counts: a device at ``wan`` tells every ten minutes."""


class Sample(Struct, frozen=True, gc=False):
    """Cores that the replicas on one device used, on average until ``at``."""

    at: float
    cores: float


class Gauge(Struct, kw_only=True):
    """A machine: `hear` takes figures in, `wish` says what follows."""

    copies: Mapping[str, int]
    """Device that is heard → replicas that it is assigned."""
    cpus: float
    """Cores that one replica may use."""
    target: float
    """Share of them that it is meant to use."""
    _samples: dict[str, Sample] = field(default_factory=dict)
    """The oldest first."""
    _cores: float = 0.0
    _leaning: int = 0
    _since: float = 0.0
    _until: float = 0.0

    def hear(self, node: str, cores: float, now: float) -> bool:
        """Take in what a device measured; return whether there is a new wish."""
        if node not in self.copies:
            return False
        wished, was_known = self.wish(now), self.share(now) is not None
        sample = Sample(now, min(max(cores, 0.0), self.copies[node] * self.cpus))
        self._cores += sample.cores - self._samples.pop(node, Sample(0.0, 0.0)).cores
        self._samples[node] = sample
        leaning = self._leans(now)
        if not was_known:
            self._since = now
        elif leaning != self._leaning:
            self._since = self._until  # a figure is the mean of the time before it
        self._leaning, self._until = leaning, now
        return self.wish(now) not in {0, wished}

    def share(self, now: float) -> float | None:
        """Return how much of their cores the replicas use; None unless all told it."""
        if not self._samples or len(self._samples) < len(self.copies):
            return None
        if not 0 <= now - next(iter(self._samples.values())).at <= STALE_AFTER:
            return None
        return max(self._cores, 0.0) / (sum(self.copies.values()) * self.cpus)

    def wish(self, now: float) -> int:
        """Return 1 for one replica more, -1 for one fewer, else 0."""
        patience = MORE_AFTER if self._leaning > 0 else FEWER_AFTER
        is_due = self._until - self._since >= patience
        return self._leaning if is_due and self.share(now) is not None else 0

    def _leans(self, now: float) -> int:
        share, count = self.share(now), sum(self.copies.values())
        if share is None:
            return 0
        if share > self.target:
            return 1
        return -1 if share * count < MARGIN * self.target * (count - 1) else 0
