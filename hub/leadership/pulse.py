"""A hub's heartbeat on the shared database, which also polls the other hubs' state.

It runs in a thread, because a large fleet can block the event loop for seconds. It
stops if the loop hangs for good. `HubHeartbeat.run` ends when the connection does.
"""

import asyncio
import threading
import time
from typing import TYPE_CHECKING

from edge.errors import StoreAway
from hub.leadership import seats
from hub.store.records import Seat

if TYPE_CHECKING:
    from hub.store.engines.postgres import Postgres

FOLLOWS_EVERY, LEADS_EVERY = 0.1, 1.0
"""Seconds between heartbeats; the follower's bounds how long the lock stays free."""
ANSWER_WITHIN = 30.0
"""Seconds after which an unresponsive database counts as lost."""
BUSY_FOR = 120.0
"""Seconds for which the event loop may be blocked."""


class Pulse:
    """Polls the database, and takes the free leader lock if ``is_eligible``."""

    def __init__(self, server: "Postgres") -> None:
        self.seats: tuple[Seat, ...] = ()
        self.is_willing = False
        self.has_lock = False
        self._server = server
        self._next = asyncio.Event()
        self._loop_alive_at = time.monotonic()

    async def beat(self) -> None:
        """Wait until the database answers the next heartbeat."""
        await self._next.wait()

    async def confirm(self) -> None:
        """Query now; raise `StoreAway` if the connection, and so the lock, is lost."""
        await asyncio.to_thread(self._server.seats)

    async def run(self) -> None:
        """Run until cancelled; raise `StoreAway` when the connection is lost."""
        loop, stop = asyncio.get_running_loop(), threading.Event()
        polling = loop.run_in_executor(None, self._poll, loop, stop)
        try:
            while not polling.done():
                latest = self._next
                await asyncio.wait({polling}, timeout=ANSWER_WITHIN)
                if not latest.is_set():
                    self._server.sever()
            polling.result()
        finally:
            stop.set()
            polling.cancel()

    def _poll(self, loop: asyncio.AbstractEventLoop, stop: threading.Event) -> None:
        watchdog = seats.Vigil()
        while not stop.is_set():
            hubs = self._server.seats()
            leader, now = seats.leader(hubs), time.monotonic()
            if self.is_willing and not self.has_lock:
                if leader is None and self._server.lock():
                    self.has_lock, hubs = True, self._server.seats()
                elif watchdog.is_frozen(leader, now) and leader:
                    self._server.oust(leader)
            if now - self._loop_alive_at > BUSY_FOR:
                self._server.sever()
                raise StoreAway(
                    f"cannot continue: the hub hung for over {BUSY_FOR:g} s"
                )
            loop.call_soon_threadsafe(self._publish, hubs)
            stop.wait(LEADS_EVERY if self.has_lock else FOLLOWS_EVERY)

    def _publish(self, hubs: tuple[Seat, ...]) -> None:
        self.seats, self._loop_alive_at = hubs, time.monotonic()
        self._next.set()
        self._next = asyncio.Event()
