"""Wake-up events for the reconciler and for the loops that depend on it."""

import asyncio

from msgspec import Struct, field

from edge.util.async_events import wait_for_event


class Wakeup(Struct):
    """Events that wake the reconciler and the failover, traffic and function loops."""

    needs_observation: bool = True
    site: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the failover loop: documents or containers changed."""
    traffic: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the traffic loop to update its routes, after the containers were re-read."""
    functions: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the loop that triggers functions, after the containers were re-read."""
    _event: asyncio.Event = field(default_factory=asyncio.Event)

    def request_container_refresh(self) -> None:
        """Wake the reconciler, and make it re-read the containers' state from Podman."""
        self.needs_observation = True
        self._event.set()

    def request_replan(self) -> None:
        """Wake the reconciler to replan without querying Podman, as after a health check."""
        self._event.set()

    async def wait(self, seconds: float) -> None:
        """Wait for a wake-up; after ``seconds`` without one, ask for containers to be re-read."""
        if not await wait_for_event(self._event, max(0.0, seconds)):
            self.needs_observation = True

    def clear(self) -> None:
        """Clear the wake-up flag at the start of a reconcile pass."""
        self._event.clear()
