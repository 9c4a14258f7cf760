"""Sends handshakes to missing members: directly, via the broker and via neighbours.

One working path is enough. Retries back off, and slow down further the more members are
missing, so traffic stays bounded.
"""

from collections.abc import Mapping
from random import Random

from msgspec import Struct

from netmesh.neighbour import BROKER_ROUTE, FIRST_HANDSHAKE_INTERVAL, Neighbour, Route
from netmesh.transport import MeshTransport, SendEffect
from netmesh.wire import Hello

RETRY_INTERVAL_MAX = 2.0  # seconds between handshakes with a missing member
INTERVAL_PER_MISSING = 0.3  # seconds per missing member, if that is longer


class HandshakeSender(Struct, kw_only=True):
    """Schedules handshakes; each `Neighbour` stores when its next one is due."""

    rng: Random
    post: MeshTransport
    neighbours: Mapping[str, Neighbour]
    """In the order of device ids."""

    def retry_now(self, now: float) -> None:
        """Retry all missing members at once, because a new path is available."""
        for neighbour in self.neighbours.values():
            if not neighbour.is_reachable:
                neighbour.handshake_at, neighbour.handshake_interval = (
                    now,
                    FIRST_HANDSHAKE_INTERVAL,
                )

    def send_due(self, now: float, *, has_broker: bool) -> list[SendEffect]:
        """Send the handshakes that are due."""
        missing = [n for n in self.neighbours.values() if not n.is_reachable]
        longest = max(RETRY_INTERVAL_MAX, INTERVAL_PER_MISSING * len(missing))
        sent: list[SendEffect] = []
        for neighbour in missing:
            if now < neighbour.handshake_at:
                continue
            neighbour.handshake_at = now + neighbour.handshake_interval * self.rng.uniform(0.8, 1.2)
            neighbour.handshake_interval = min(2 * neighbour.handshake_interval, longest)
            sent += self._send_hello(neighbour, has_broker=has_broker)
        return sent

    def _send_hello(self, target: Neighbour, *, has_broker: bool) -> list[SendEffect]:
        sent: list[SendEffect] = []
        for address in target.candidate_addresses:
            route = Route(via="direct", address=address)
            sent += self.post.send(target, Hello(), route, 0)
        if has_broker:
            sent += self.post.send(target, Hello(), BROKER_ROUTE, 0)
        helpers = [n for n in self.neighbours.values() if n.state == "alive"]
        if helpers:
            helper = self.rng.choice(helpers)
            route = Route(via="peer", device=helper.device)
            sent += self.post.send(target, Hello(), route, 0)
        return sent
