"""The protocol of the daemon's optional services, which are imported when first needed."""

import asyncio
import errno
from collections.abc import Callable
from typing import Literal

from edge.model import ReplicaStatus

WakeReason = Literal[
    "startup",  # before any document can arrive
    "status",  # after a change of the device's status or documents
    "neighbours",  # after a change of their state or gossip
    "failover",  # before each failover decision
    "container-start",  # before a container starts
    "timer",  # every few seconds
]


class OptionalService:
    """A service overrides what it needs. It reports its faults through `Agent.problems`."""

    __slots__ = ()

    async def run(self) -> None:
        """Do the background work until cancelled. An exception ends the daemon."""

    def wake(self) -> None:
        """Handle a possible change of the service's inputs, without blocking."""

    def handle_message(self, _device: str, _body: bytes, /) -> bool:
        """Handle a neighbour's message; return False if it is not for this service."""
        return False

    def features(self) -> tuple[str, ...]:
        """Return the service's entries for the features in the status report."""
        return ()

    def annotate(self, statuses: tuple[ReplicaStatus, ...]) -> tuple[ReplicaStatus, ...]:
        """Add the service's conditions to the statuses of the replicas that they concern."""
        return statuses


class LazyService[ServiceT: OptionalService]:
    """Creates a service when it is first needed, and keeps it until the daemon exits."""

    def __init__(
        self,
        create: Callable[[], ServiceT],
        *,
        is_needed: Callable[[], bool] = lambda: False,
        has_stored_state: Callable[[], bool] = lambda: False,
        wakes_on: tuple[WakeReason, ...] = (),
        runs_while_locked: bool = False,
    ) -> None:
        """Only ``create`` may import the service.

        ``is_needed`` is checked at each wake-up. ``has_stored_state`` is checked at the first, so
        that the service can resume or clean up after a restart. A locked device runs only the
        services with ``runs_while_locked``, which must use no container and no encrypted file.
        """
        self.loaded: ServiceT | None = None
        self.wakes_on = wakes_on
        self.runs_while_locked = runs_while_locked
        self._create = create
        self._is_needed = is_needed
        self._has_stored_state = has_stored_state
        self._is_first_wakeup = True
        self._created = asyncio.Event()

    def load(self) -> ServiceT:
        """Return the service, and create it if necessary."""
        if self.loaded is None:
            self.loaded = self._create()
            self._created.set()
        return self.loaded

    def wake(self) -> None:
        """Wake the service if it is loaded or has become needed.

        If the disk cannot read the service's code, the next wake-up tries again.
        """
        if self.loaded or self._is_needed() or (self._is_first_wakeup and self._has_stored_state()):
            try:
                service = self.load()
            except OSError as error:
                if error.errno == errno.EIO:
                    return
                raise
            service.wake()
        self._is_first_wakeup = False

    async def run(self) -> None:
        """Wait until the service is loaded, then run it."""
        self.wake()
        await self._created.wait()
        await self.load().run()
