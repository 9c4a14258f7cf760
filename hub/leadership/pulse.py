"""A hub's sign of life at a shared database, and what it sees of the others there.

A thread gives it, because the loop may be busy with a large fleet for seconds; it
stops when the loop hangs for good. When the connection ends, so does `Pulse.run`.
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
"""Seconds between two questions; the first is how long a free lock stays free."""
ANSWER_WITHIN = 30.0
"""Seconds after which a server that hangs counts as lost."""
BUSY_FOR = 120.0
"""Seconds for which the loop may do one thing."""


class Pulse:
    """Asks again and again; ``is_willing`` says whether to take a free lock."""

    def __init__(self, server: "Postgres") -> None:
        self.seats: tuple[Seat, ...] = ()
        self.is_willing = False
        self.has_lock = False
        self._server = server
        self._next = asyncio.Event()
        self._looked_at = time.monotonic()

    async def beat(self) -> None:
        """Return when the database has answered once more."""
        await self._next.wait()

    async def confirm(self) -> None:
        """Ask now; raise `StoreAway` if the connection, and so the lock, is lost."""
        await asyncio.to_thread(self._server.seats)

    async def run(self) -> None:
        """Go on until cancelled; raise `StoreAway` when the connection is lost."""
        loop, ends = asyncio.get_running_loop(), threading.Event()
        asking = loop.run_in_executor(None, self._ask, loop, ends)
        try:
            while not asking.done():
                latest = self._next
                await asyncio.wait({asking}, timeout=ANSWER_WITHIN)
                if not latest.is_set():
                    self._server.sever()
            asking.result()
        finally:
            ends.set()
            asking.cancel()

    def _ask(self, loop: asyncio.AbstractEventLoop, ends: threading.Event) -> None:
        watch = seats.Vigil()
        while not ends.is_set():
            found = self._server.seats()
            leader, now = seats.leader(found), time.monotonic()
            if self.is_willing and not self.has_lock:
                if leader is None and self._server.lock():
                    self.has_lock, found = True, self._server.seats()
                elif watch.is_frozen(leader, now) and leader:
                    self._server.oust(leader)
            if now - self._looked_at > BUSY_FOR:
                self._server.sever()
                raise StoreAway(f"cannot go on: this hub hung for over {BUSY_FOR:g} s")
            loop.call_soon_threadsafe(self._take, found)
            ends.wait(LEADS_EVERY if self.has_lock else FOLLOWS_EVERY)

    def _take(self, found: tuple[Seat, ...]) -> None:
        self.seats, self._looked_at = found, time.monotonic()
        self._next.set()
        self._next = asyncio.Event()
