"""Rate limiting with a token bucket.

``now`` is monotonic time in seconds; a clock that goes backwards adds no tokens.
"""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class RateLimit:
    """A rate limit: ``burst`` tokens at once, refilled at ``per_second``."""

    burst: float
    per_second: float


@dataclass(slots=True)
class TokenBucket:
    """A token bucket that limits one sender's rate; it starts full."""

    rate: RateLimit
    tokens: float = field(init=False)
    filled_at: float = 0.0

    def __post_init__(self) -> None:
        """Start with a full bucket."""
        self.tokens = self.rate.burst

    def take(self, now: float) -> bool:
        """Take one token; return whether there was one."""
        gained = max(0.0, now - self.filled_at) * self.rate.per_second
        self.tokens = min(self.rate.burst, self.tokens + gained)
        self.filled_at = now
        if self.tokens < 1.0:
            return False
        self.tokens -= 1.0
        return True

    def refund_token(self) -> None:
        """Put one token back, for a request that should not count towards the limit."""
        self.tokens = min(self.rate.burst, self.tokens + 1.0)
