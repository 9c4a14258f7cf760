"""Decides how long a starting MQTT broker's clients wait for ``collect`` to subscribe.

A broker acknowledges a message even if it has no subscriber yet, so the sensor would not repeat it.
"""

from collections.abc import Collection

from msgspec import Struct

from node.desired.observed import ObservedState

HOLD_TIMEOUT = 15.0
"""Seconds from a container's start. A wrong port in ``collect`` must not block the broker."""


class _Hold(Struct):
    slot: str
    previous_process: str
    """A restarted container is still listed with this process for a moment."""
    ends_at: float


class BrokerHolds(Struct):
    """The starting MQTT brokers whose clients must wait until ``collect`` has subscribed."""

    by_address: dict[str, _Hold] = {}

    def begin(self, slot: str, address: str, observed: ObservedState, now: float) -> None:
        self.by_address[address] = _Hold(slot, _process_at(address, observed), now + HOLD_TIMEOUT)

    def release(self, observed: ObservedState, connecting: Collection[str], now: float) -> None:
        """Let clients connect to each starting broker that no longer needs to wait for ``collect``.

        That is so once the broker has answered the subscription of ``collect``, or after a timeout.
        ``connecting`` has the broker processes that have not answered yet.
        """
        for address, hold in list(self.by_address.items()):
            process = _process_at(address, observed)
            has_started = process not in {"", hold.previous_process}
            if not has_started and hold.slot in observed.busy:
                hold.ends_at = now + HOLD_TIMEOUT
            if now >= hold.ends_at or (has_started and process not in connecting):
                del self.by_address[address]


def _process_at(address: str, observed: ObservedState) -> str:
    running = (each for each in observed.containers if each.is_running)
    return next((each.process_key for each in running if each.address == address), "")
