"""Live page updates, pushed to browsers as server-sent events (SSE).

Each page is rendered once for all its viewers: when the fleet has changed, at most once
a second, and for at most a tenth of the time. A browser gets the parts that changed
since its last update, each as ``event: part`` with one HTML element, identified by its
ID, as data.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from hub.api.polling import LOOK_EVERY, REST, Poll

EVERY = 1.0
"""Seconds between two renders of a page; people cannot read faster."""
FOLLOWERS_MAX = 500
"""Concurrent browsers. Each holds one connection, or two with a proxy in front."""
QUIET = b": nothing new\n\n"
"""Sent periodically, so that each end notices when the other is gone."""

GONE = b"event: gone\ndata: the page\n\n"
"""The final event when a page no longer exists, such as a deleted deployment's."""

Parts = Mapping[str, str]
"""Element ID → its HTML; empty if the page no longer exists."""
Look = Callable[[str, str], Awaitable[Parts]]
"""Renders the live parts of the page for a path and query."""


@dataclass(slots=True)
class LivePage:
    """The render state of one page and query, shared by all its viewers."""

    round: int = 0
    """How many times the page has been rendered."""
    parts: dict[str, tuple[int, str]] = field(default_factory=dict)
    """Element ID → the generation in which it last changed, and its HTML."""
    followers: int = 0
    made_at: float = -math.inf
    changed: asyncio.Event | None = None
    """Set when the fleet has changed since the last render."""
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def is_old(self, now: float) -> bool:
        """Return whether to render again; timeouts change states without an event."""
        has_changed = self.changed is None or self.changed.is_set()
        return has_changed or now >= self.made_at + LOOK_EVERY

    def take(self, parts: Parts) -> None:
        """Store a new render of the page."""
        self.round += 1
        self.parts = {
            name: (self._changed_in(name, element), element)
            for name, element in parts.items()
        }

    def since(self, generation: int) -> bytes:
        """Return the parts that changed after a generation, as SSE events."""
        new = (element for at, element in self.parts.values() if at > generation)
        return b"".join(event(element) for element in new) or QUIET

    def _changed_in(self, name: str, element: str) -> int:
        at, before = self.parts.get(name, (0, ""))
        return at if before == element else self.round


def event(element: str) -> bytes:
    """Format an element as a server-sent event, with one data field per line."""
    lines = "".join(f"data: {line}\n" for line in element.splitlines())
    return f"event: part\n{lines}\n".encode()


class Live:
    """Streams updates for all pages that are open in a browser."""

    def __init__(self, poll: Poll, render: Look) -> None:
        """``poll`` signals fleet changes and the hub's shutdown."""
        self._poll = poll
        self._render = render
        self._views: dict[tuple[str, str], LivePage] = {}
        self._free_at = -math.inf
        """Event loop time at which the next page may be rendered."""

    @property
    def is_full(self) -> bool:
        """Return whether the subscriber limit is reached."""
        return sum(each.followers for each in self._views.values()) >= FOLLOWERS_MAX

    async def follow(
        self, path: str, query: str, is_authorised: Callable[[], bool] = lambda: True
    ) -> AsyncGenerator[bytes, None]:
        """Yield a page's changes until the browser disconnects or the hub stops.

        The stream also ends when the viewer is no longer authorised.
        """
        key, sent = (path, query), 0
        view = self._views.setdefault(key, LivePage())
        view.followers += 1
        try:
            while is_authorised():
                await self._refresh(view, path, query)
                if not view.parts:
                    yield GONE
                    return
                yield view.since(sent)
                sent = view.round
                assert view.changed is not None  # noqa: S101 - it was refreshed
                await self._poll.rest(view.changed, math.inf)
                if self._poll.is_closing:
                    return
        finally:
            view.followers -= 1
            if not view.followers:
                self._views.pop(key, None)

    async def _refresh(self, view: LivePage, path: str, query: str) -> None:
        """Render a stale page again; the first subscriber does it for all."""
        clock = asyncio.get_running_loop().time
        async with view.turn:
            if not view.is_old(clock()):
                return
            begins_at = max(view.made_at + EVERY, self._free_at)
            await asyncio.sleep(max(begins_at - clock(), 0.0))
            view.changed, view.made_at = self._poll.changes.latest(), clock()
            view.take(await self._render(path, query))
            self._free_at = clock() + (clock() - view.made_at) * REST
