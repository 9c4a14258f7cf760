"""Tracks missing device replies, for brokers that may silently drop messages.

A device answers anything on its ``wanted`` topic, and any new work, with a report. If
none arrives, the message or the reply was lost, and the hub republishes, at most three
times. An offline device is skipped: it announces itself when it reconnects.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from hub.fleet.devices import LivenessData

REPLY_TIMEOUTS = (20.0, 60.0, 300.0)
"""Seconds to wait for a device's reply before the first, second and third resend.

The first timeout is shorter than the time after which a device counts as offline.
"""


class DeviceReplyTracker(Struct):
    """Tracks the devices whose status report the hub awaits; the caller supplies the time."""

    sent_at: dict[str, float] = field(default_factory=dict)
    """Device name → when it was last sent a message that needs a reply."""
    retries: dict[str, int] = field(default_factory=dict)

    def expect_reply(self, nodes: Iterable[str], now: float) -> None:
        """Record that the hub now expects a status report from each of these devices."""
        self.sent_at.update(dict.fromkeys(nodes, now))

    def overdue_devices(
        self, ids: Mapping[str, str], signals: LivenessData, now: float
    ) -> tuple[str, ...]:
        """Return the devices whose reply is overdue; ``ids`` maps names to device ids."""
        to_retry: list[str] = []
        for node, sent_at in sorted(self.sent_at.items()):
            count = self.retries.get(node, 0)
            if count == len(REPLY_TIMEOUTS) or _is_settled(ids.get(node, ""), signals, sent_at):
                del self.sent_at[node]
                self.retries.pop(node, None)
            elif now - sent_at >= REPLY_TIMEOUTS[count]:
                self.sent_at[node] = now
                self.retries[node] = count + 1
                to_retry.append(node)
        return tuple(to_retry)


def _is_settled(device: str, signals: LivenessData, asked_at: float) -> bool:
    """Return whether the hub can stop waiting for a device, because it replied or is offline.

    A retained MQTT message may be old, so it does not count as a reply.
    """
    latest = signals.reports.get(device)
    presence = signals.presence.get(device)
    if presence is None:
        return not device
    has_replied = latest is not None and min(latest.received_at, presence.at) >= asked_at
    return has_replied or not presence.is_online
