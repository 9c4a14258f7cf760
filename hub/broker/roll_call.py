"""Who owes the hub a report, at a broker that may lose messages without a word.

A device answers whatever is published at its ``wanted``, and new work, with a report.
Where none comes, the message or the answer was lost: the device is due again, three
times at most. One that is known to be away says so itself when it is back.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from hub.fleet.devices import Signals

AGAIN_AFTER = (20.0, 60.0, 300.0)
"""Seconds to wait for each answer; the first ends before a device counts as away."""


class RollCall(Struct):
    """A machine without a clock."""

    asked: dict[str, float] = field(default_factory=dict)
    """Name → when it was last sent something that it answers."""
    repeated: dict[str, int] = field(default_factory=dict)

    def ask(self, nodes: Iterable[str], now: float) -> None:
        """Expect a report of these devices."""
        self.asked.update(dict.fromkeys(nodes, now))

    def overdue(
        self, ids: Mapping[str, str], signals: Signals, now: float
    ) -> tuple[str, ...]:
        """Return who is to be asked again; ``ids`` are the devices by name."""
        found: list[str] = []
        for node, at in sorted(self.asked.items()):
            count = self.repeated.get(node, 0)
            if count == len(AGAIN_AFTER) or _is_settled(ids.get(node, ""), signals, at):
                del self.asked[node]
                self.repeated.pop(node, None)
            elif now - at >= AGAIN_AFTER[count]:
                self.asked[node], self.repeated[node] = now, count + 1
                found.append(node)
        return tuple(found)


def _is_settled(device: str, signals: Signals, asked_at: float) -> bool:
    """Return whether it is away, or has reported; what the broker kept may be old."""
    heard, presence = signals.heard.get(device), signals.presence.get(device)
    if presence is None:
        return not device
    is_heard = heard is not None and min(heard.at, presence.at) >= asked_at
    return is_heard or not presence.is_online
