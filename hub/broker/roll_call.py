"""Tracks missing device replies, for brokers that may silently drop messages.

A device answers anything on its ``wanted`` topic, and any new work, with a report. If
none arrives, the message or the reply was lost, and the hub republishes, at most three
times. An offline device is skipped: it announces itself when it reconnects.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from hub.fleet.devices import Signals

AGAIN_AFTER = (20.0, 60.0, 300.0)
"""Seconds to wait for each reply; the first ends before a device counts as offline."""


class RollCall(Struct):
    """Tracks which devices owe the hub a report; the caller supplies the time."""

    asked: dict[str, float] = field(default_factory=dict)
    """Device name → when it was last sent a message that needs a reply."""
    repeated: dict[str, int] = field(default_factory=dict)

    def ask(self, nodes: Iterable[str], now: float) -> None:
        """Expect a report from each of these devices."""
        self.asked.update(dict.fromkeys(nodes, now))

    def overdue(
        self, ids: Mapping[str, str], signals: Signals, now: float
    ) -> tuple[str, ...]:
        """Return the devices to republish for; ``ids`` maps names to device ids."""
        to_retry: list[str] = []
        for node, sent_at in sorted(self.asked.items()):
            count = self.repeated.get(node, 0)
            if count == len(AGAIN_AFTER) or _is_settled(
                ids.get(node, ""), signals, sent_at
            ):
                del self.asked[node]
                self.repeated.pop(node, None)
            elif now - sent_at >= AGAIN_AFTER[count]:
                self.asked[node], self.repeated[node] = now, count + 1
                to_retry.append(node)
        return tuple(to_retry)


def _is_settled(device: str, signals: Signals, asked_at: float) -> bool:
    """Return whether a device is offline or has replied; retained data may be old."""
    latest, presence = signals.heard.get(device), signals.presence.get(device)
    if presence is None:
        return not device
    has_replied = latest is not None and min(latest.at, presence.at) >= asked_at
    return has_replied or not presence.is_online
