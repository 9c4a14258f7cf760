"""Limits the rate of each topic in the byte stream of a subscription.

A broker has one queue for each subscriber. If the subscriber read slowly, one flooding sensor
would fill that queue, and the broker would drop the messages of all sensors. So the subscriber
reads everything, and this filter discards the excess before paho, which is far slower, parses it.

A QoS 1 message needs an acknowledgement, so it always passes. If there are too many, the subscriber
must change to QoS 0.
"""

from collections.abc import Callable

PERIOD = 1.0
TOPIC_BUDGET = 20
"""The messages of one topic that pass in a period."""
SHARED_BUDGET = 500
"""The same for all unprotected topics together, as a flood may use ever new topics."""
MESSAGE_UNIT_BYTES = 4096
"""A larger message counts as several."""
PROTECTED_TOPICS_MAX = 128
BACKLOG_BUDGET = 2000
"""The QoS 1 and retained messages that may arrive at once. Mosquitto queues 1,000 by default."""
BACKLOG_REFILL = 200
"""Their sustained rate per second, which a slow board can still parse."""
PACKET_TYPE_MASK = 0xF0
PUBLISH = 0x30
QOS_MASK = 0x06
LENGTH_CONTINUES = 0x80
LENGTH_BYTES_MAX = 4


class FloodFilter:
    """Passes whole packets. The last message of a burst passes in the next period, if small."""

    def __init__(
        self,
        packet_max: int,
        on_flood: Callable[[str], None],
        on_overload: Callable[[], None] = lambda: None,
    ) -> None:
        """``on_flood`` gets a topic that exceeds its budget, at most once in a period.

        ``on_overload`` is called for each QoS 1 message beyond the budget.
        """
        self.is_limiting = False
        """Whether the current period has excess messages, so that `feed` must be called again."""
        self._packet_max = packet_max
        self._on_flood = on_flood
        self._on_overload = on_overload
        self._backlog_used = 0.0
        self._protected: dict[bytes, None] = {}
        self._incomplete = b""
        self._period_ends_at = 0.0
        self._used: dict[bytes, int] = {}
        self._shared_used = 0
        self._deferred: dict[bytes, bytes] = {}

    def protect(self, topic: str) -> None:
        """Exempt a useful topic from the shared budget."""
        self._protected.pop(topic.encode(), None)
        self._protected[topic.encode()] = None
        if len(self._protected) > PROTECTED_TOPICS_MAX:
            del self._protected[next(iter(self._protected))]

    def for_new_connection(self) -> "FloodFilter":
        """Return a filter that shares only the protected topics with this one."""
        new = FloodFilter(self._packet_max, self._on_flood, self._on_overload)
        new._protected = self._protected
        return new

    def feed(self, received: bytes, now: float) -> bytes:
        """Return the packets that pass; raise ValueError for one that is too large."""
        passed = self._start_period(now) if now >= self._period_ends_at else []
        data = self._incomplete + received
        start = 0
        while bounds := self._find_body(data, start):
            body, end = bounds
            packet = data[start:end]
            if data[start] & PACKET_TYPE_MASK != PUBLISH or self._admit(packet, body - start):
                passed.append(packet)
            start = end
        self._incomplete = data[start:]
        return b"".join(passed)

    def _start_period(self, now: float) -> list[bytes]:
        deferred = list(self._deferred.values())
        self._deferred.clear()
        self._used.clear()
        self._shared_used = 0
        elapsed = now - self._period_ends_at + PERIOD
        self._backlog_used = max(0.0, self._backlog_used - elapsed * BACKLOG_REFILL)
        self._period_ends_at = now + PERIOD
        self.is_limiting = False
        return deferred

    def _find_body(self, data: bytes, start: int) -> tuple[int, int] | None:
        """Return where the body of the packet at ``start`` begins and ends; None if incomplete."""
        length = shift = 0
        body = start + 1
        for byte in data[body : body + LENGTH_BYTES_MAX]:
            length |= (byte & ~LENGTH_CONTINUES) << shift
            shift += 7
            body += 1
            if byte < LENGTH_CONTINUES and length <= self._packet_max:
                return (body, body + length) if body + length <= len(data) else None
        if length > self._packet_max or body - start > LENGTH_BYTES_MAX:
            raise ValueError(f"a packet exceeds the limit of {self._packet_max} bytes")
        return None

    def _admit(self, packet: bytes, body: int) -> bool:
        topic = packet[body + 2 : body + 2 + int.from_bytes(packet[body : body + 2])]
        if packet[0] != PUBLISH and self._admit_backlog(packet):
            self._deferred.pop(topic, None)  # it is older
            return True
        used = self._used.get(topic, 0)
        if used >= TOPIC_BUDGET:
            if len(packet) < MESSAGE_UNIT_BYTES:
                self._deferred[topic] = packet
        elif topic in self._protected or self._shared_used < SHARED_BUDGET:
            cost = 1 + len(packet) // MESSAGE_UNIT_BYTES
            self._used[topic] = used + cost
            if topic not in self._protected:
                self._shared_used += cost
            return True
        if not self.is_limiting:
            self.is_limiting = True
            self._on_flood(topic.decode(errors="replace"))
        return False

    def _admit_backlog(self, packet: bytes) -> bool:
        if self._backlog_used < BACKLOG_BUDGET:
            self._backlog_used += 1 + len(packet) // MESSAGE_UNIT_BYTES
            return True
        if packet[0] & QOS_MASK:
            self._on_overload()
            return True
        return False
