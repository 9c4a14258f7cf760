"""What the API answers to a question, as bytes with an identity.

An answer that did not change has the same ETag; whoever asks with ``wait`` is answered
when it does. Looking again costs a fold of the fleet, so all followers of a large one
together look at most a tenth of the time, however often devices report.
"""

import asyncio
import hashlib
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import msgspec
from msgspec import Struct

from edge.api.nodes import Nodes
from edge.api.telemetry import Figures
from hub.fleet.rates import WAIT_MAX
from hub.intake.wakeups import Changes
from hub.store.state import FleetView

LOOK_EVERY = 5.0
"""Seconds after which a poll looks again unasked: silence changes states too."""
REST = 10.0
"""Times as long as a look took, until the next follower may look, or the same anew."""
REST_MAX = 1.0
"""Seconds at a time; the hub ends in two, whoever rests."""
TURN_WITHIN = 3.0
"""Seconds that a follower waits at most: ten looks at 10,000 devices."""
PAGES_FOR = 5.0
"""Seconds for which the pages of a list show the fleet as its first page did."""
TAG_DIGITS = 32

Page = TypeVar("Page", Nodes, Figures)


class Reading(Struct, frozen=True, kw_only=True):
    """An answer and its ETag."""

    body: bytes
    tag: str


def reading(value: object) -> Reading:
    """Return a value as JSON, with the identity of its bytes."""
    body = msgspec.json.encode(value)
    digest = hashlib.sha256(body).hexdigest()
    return Reading(body=body, tag=f'"{digest[:TAG_DIGITS]}"')


class Pages:
    """Lists of devices: one look at the fleet serves all pages that follow in time."""

    def __init__(self, look: Callable[[], FleetView]) -> None:
        self._look = look
        self._view: FleetView | None = None
        self._seen_at = 0.0
        self._next = ""

    def turn(self, after: str, now: float, fill: Callable[[FleetView], Page]) -> Page:
        """Return the page behind ``after``, which ``fill`` makes of the fleet."""
        goes_on = after == self._next and 0 <= now - self._seen_at < PAGES_FOR
        if self._view is None or not goes_on:
            self._view, self._seen_at = self._look(), now
        page = fill(self._view)
        self._next = page.next
        if not page.next:
            self._view = None
        return page


class Poll(Struct, kw_only=True):
    """Waits for answers to change; `close` ends every wait."""

    changes: Changes
    is_closing: bool = False
    _pause: float = 0.0
    """Seconds between two looks of followers, by how long the last one took."""
    _next_at: float = 0.0
    """When the next one has its turn, by the loop's clock."""

    async def answer(
        self, look: Callable[[], object], known: str, wait: float
    ) -> Reading:
        """Return what ``look`` says now, or once it is not ``known`` any more.

        Waits ``wait`` seconds at most. Whatever ``look`` raises passes through.
        """
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + min(wait, WAIT_MAX)
        while True:
            if known:
                await self._turn()
            latest, began = self.changes.latest(), loop.time()
            found = reading(look())
            self._pause = (loop.time() - began) * REST
            self._next_at = max(self._next_at, loop.time() + self._pause)
            if found.tag != known or not await self.rest(latest, ends_at):
                return found

    async def _turn(self) -> None:
        """Wait until this follower may look: one after another."""
        clock = asyncio.get_running_loop().time
        begins_at = min(max(clock(), self._next_at), clock() + TURN_WITHIN)
        self._next_at = begins_at + self._pause
        while not self.is_closing:
            await asyncio.sleep(min(begins_at - clock(), REST_MAX))
            if clock() >= begins_at:
                return

    async def rest(self, latest: asyncio.Event, ends_at: float) -> bool:
        """Wait for a change; return whether there is time for another look.

        ``ends_at`` is by the loop's clock.
        """
        left = ends_at - asyncio.get_running_loop().time()
        if left <= 0 or self.is_closing:
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout(min(left, LOOK_EVERY)):
                await latest.wait()
        return True

    def close(self) -> None:
        """Answer everyone who waits."""
        self.is_closing = True
        self.changes.notify()
