"""Per-client rate limits and quotas, in bounded memory.

`RateLimiter` has a token bucket per sender. When its table is full, the least recently
seen sender is dropped, which only gives it a full bucket. ``now`` is monotonic, in
seconds. `ResourceQuota` limits what senders hold at once: connections, or bytes in memory.
"""

import ipaddress
from typing import Self

from msgspec import Struct, field

from edge.rate_limit import RateLimit, TokenBucket

MAX_TRACKED_CLIENTS = 4096
IPV6_PREFIX_BITS = 64
"""Prefix that identifies an IPv6 client, which can vary the rest per connection."""
MAX_LONG_POLL_SECONDS = 60.0
"""Seconds a long poll may wait; proxies cut longer ones."""


class ConnectionLimits(Struct, frozen=True, kw_only=True):
    """A server's connection limits and its timeout for idle connections."""

    requests_max: int = 4_000
    """Concurrent requests and long polls; more get status 503."""
    open_max: int = 8_000
    """Total connections, including those in the TLS handshake; more are closed."""
    address_max: int = 1_000
    """Connections per address.

    A large site or a proxy may share one address, and three quarters are still left for
    others.
    """
    header_timeout: float = 10.0
    """Seconds for the TLS handshake, and again for the request headers.

    A small board on a slow link needs about two.
    """


def rate_limit_key(address: str) -> str:
    """Return the rate limit key of an address: itself, or its IPv6 /64 network.

    A dual-stack socket shows IPv4 addresses as ``::ffff:10.0.0.1``.
    """
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(parsed, ipaddress.IPv4Address):
        return address
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return str(ipaddress.ip_network((parsed, IPV6_PREFIX_BITS), strict=False))


class RateLimiter(Struct):
    """One token bucket per sender, all with the same rate."""

    rate: RateLimit
    buckets: dict[str, TokenBucket] = field(default_factory=dict)

    def take(self, sender: str, now: float) -> bool:
        """Take a token from a sender's bucket; return False if the sender is over its rate."""
        bucket = self.buckets.pop(sender, None) or TokenBucket(self.rate)
        if len(self.buckets) >= MAX_TRACKED_CLIENTS:
            del self.buckets[next(iter(self.buckets))]  # the least recently seen
        self.buckets[sender] = bucket
        return bucket.take(now)

    def refund_token(self, sender: str) -> None:
        """Refund the token of a request that turned out to be legitimate."""
        bucket = self.buckets.get(sender)
        if bucket is not None:
            bucket.refund_token()


class ResourceQuota(Struct, kw_only=True):
    """Limits how much of a resource, such as memory, clients may hold in total and each."""

    total_max: int
    sender_max: int
    held: dict[str, int] = field(default_factory=dict)
    """Amount held by each sender; senders that hold nothing are absent."""
    total: int = 0

    def reserve(self, sender: str) -> "QuotaReservation":
        """Start tracking a client's use of the quota, at zero; use as a context manager."""
        return QuotaReservation(self, sender)


class QuotaReservation:
    """A client's share of a connection or memory quota, released when its ``with`` ends."""

    def __init__(self, quota: ResourceQuota, sender: str) -> None:
        self._quota = quota
        self._sender = sender
        self._amount = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Release the whole reservation."""
        self._change(-self._amount)

    def try_reserve_more(self, amount: int) -> bool:
        """Reserve ``amount`` more of the quota; return False if that would exceed a limit."""
        held = self._quota.held.get(self._sender, 0) + amount
        if held > self._quota.sender_max or self._quota.total + amount > self._quota.total_max:
            return False
        self._change(amount)
        return True

    def _change(self, amount: int) -> None:
        self._amount += amount
        self._quota.total += amount
        if held := self._quota.held.pop(self._sender, 0) + amount:
            self._quota.held[self._sender] = held
