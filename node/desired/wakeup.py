"""Wake-up events for the reconciler and for the loops that depend on it."""

import asyncio

from msgspec import Struct, field


class Wakeup(Struct):
    """Wakes the reconciler, either to replan or to observe the containers first."""

    needs_observation: bool = True
    site: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the failover loop: documents or containers changed."""
    traffic: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the traffic loop after an observation, to update its routing."""
    functions: asyncio.Event = field(default_factory=asyncio.Event)
    """Wakes the function triggers after an observation."""
    _event: asyncio.Event = field(default_factory=asyncio.Event)

    def request_container_refresh(self) -> None:
        """Wake the reconciler to observe: containers or documents may have changed."""
        self.needs_observation = True
        self._event.set()

    def request_replan(self) -> None:
        """Wake the reconciler to replan without querying Podman, as after a health check."""
        self._event.set()

    async def wait(self, seconds: float) -> None:
        """Wait for a wake-up; after ``seconds`` without one, ask for containers to be re-read."""
        try:
            async with asyncio.timeout(max(0.0, seconds)):
                await self._event.wait()
        except TimeoutError:
            self.needs_observation = True

    def clear(self) -> None:
        """Start a reconcile pass; later wake-ups apply to the next pass."""
        self._event.clear()
