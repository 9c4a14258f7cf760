"""Sends handshakes to missing members: directly, via the broker and via neighbours.

One working path is enough. Retries back off, and slow down further the more members are
missing, so traffic stays bounded.
"""

from collections.abc import Mapping
from random import Random

from msgspec import Struct

from netmesh.neighbour import BROKER, FIRST_PAUSE, Neighbour, Route
from netmesh.post import Post, Sent
from netmesh.wire import Hello

GREET_PAUSE = 2.0  # seconds between handshakes with a missing member
GREET_SHARE = 0.3  # seconds per missing member, if that is longer


class Greeting(Struct, kw_only=True):
    """Schedules handshakes; each `Neighbour` stores when its next one is due."""

    rng: Random
    post: Post
    neighbours: Mapping[str, Neighbour]
    """In the order of device ids."""

    def hurry(self, now: float) -> None:
        """Retry all missing members at once, because a new path is available."""
        for neighbour in self.neighbours.values():
            if not neighbour.is_reached:
                neighbour.greet_at, neighbour.pause = now, FIRST_PAUSE

    def greet(self, now: float, *, has_broker: bool) -> list[Sent]:
        """Send the handshakes that are due."""
        missing = [n for n in self.neighbours.values() if not n.is_reached]
        longest = max(GREET_PAUSE, GREET_SHARE * len(missing))
        sent: list[Sent] = []
        for neighbour in missing:
            if now < neighbour.greet_at:
                continue
            neighbour.greet_at = now + neighbour.pause * self.rng.uniform(0.8, 1.2)
            neighbour.pause = min(2 * neighbour.pause, longest)
            sent += self._send_hello(neighbour, has_broker=has_broker)
        return sent

    def _send_hello(self, target: Neighbour, *, has_broker: bool) -> list[Sent]:
        sent: list[Sent] = []
        for address in target.tries:
            route = Route(via="direct", address=address)
            sent += self.post.send(target, Hello(), route, 0)
        if has_broker:
            sent += self.post.send(target, Hello(), BROKER, 0)
        helpers = [n for n in self.neighbours.values() if n.state == "alive"]
        if helpers:
            helper = self.rng.choice(helpers)
            route = Route(via="peer", device=helper.device)
            sent += self.post.send(target, Hello(), route, 0)
        return sent
