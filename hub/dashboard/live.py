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

from hub.api.polling import LONG_POLL_REFRESH_INTERVAL, PAUSE_TO_RENDER_TIME_RATIO, LongPoller

RENDER_INTERVAL_MIN = 1.0
"""Minimum seconds between two live updates of a page."""
SUBSCRIBERS_MAX = 500
"""Maximum number of browsers that receive live updates at once.

Each holds one connection, or two with a proxy in front.
"""
SYNCED_EVENT = b"event: synced\ndata: the page\n\n"
"""Ends each update, also an empty one, so that hub and browser notice a dead connection."""

PAGE_DELETED_SSE_EVENT = b"event: gone\ndata: the page\n\n"
"""The server-sent event that tells a browser that the object on its page was deleted."""

HtmlByElementId = Mapping[str, str]
"""HTML element ID → the element's markup. An empty mapping means that the page is gone."""
type LiveElementRenderer = Callable[[str, str], Awaitable[HtmlByElementId]]
"""Renders the live parts of the page for a path and query."""


@dataclass(slots=True)
class LivePage:
    """The latest rendering of one dashboard URL, shared by all browsers that have it open."""

    generation: int = 0
    """How many times the page has been rendered."""
    parts: dict[str, tuple[int, str]] = field(default_factory=dict)
    """HTML element ID → the number of the render that last changed the element, and its HTML."""
    subscribers: int = 0
    rendered_at: float = -math.inf
    changed: asyncio.Event | None = None
    """Set when the fleet has changed since the last render."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def is_stale(self, now: float) -> bool:
        """Return whether the page needs rendering again, after a fleet change or as time passes."""
        has_changed = self.changed is None or self.changed.is_set()
        return has_changed or now >= self.rendered_at + LONG_POLL_REFRESH_INTERVAL

    def update(self, parts: HtmlByElementId) -> None:
        """Store the page's newly rendered HTML elements."""
        self.generation += 1
        self.parts = {name: (self._changed_in(name, html), html) for name, html in parts.items()}

    def sse_events_since(self, generation: int) -> bytes:
        """Return SSE events for the HTML elements changed after render number ``generation``."""
        new = (element for at, element in self.parts.values() if at > generation)
        return b"".join(format_sse(element) for element in new) + SYNCED_EVENT

    def _changed_in(self, name: str, element: str) -> int:
        at, before = self.parts.get(name, (0, ""))
        return at if before == element else self.generation


def format_sse(element: str) -> bytes:
    """Format an element as a server-sent event, with one data field per line."""
    lines = "".join(f"data: {line}\n" for line in element.splitlines())
    return f"event: part\n{lines}\n".encode()


class LiveUpdates:
    """Streams updates for all pages that are open in a browser."""

    def __init__(self, poll: LongPoller, render: LiveElementRenderer) -> None:
        """Start with no subscribers. ``poll`` signals fleet changes and the hub's shutdown."""
        self._poll = poll
        self._render = render
        self._views: dict[tuple[str, str], LivePage] = {}
        self._free_at = -math.inf
        """Event loop time at which the next page may be rendered."""

    @property
    def is_full(self) -> bool:
        """Return whether the maximum number of browsers is subscribed to live updates."""
        return sum(each.subscribers for each in self._views.values()) >= SUBSCRIBERS_MAX

    async def subscribe(
        self, path: str, query: str, is_authorised: Callable[[], bool] = lambda: True
    ) -> AsyncGenerator[bytes]:
        """Yield a page's changes until the browser disconnects or the hub stops.

        The stream also ends when the viewer is no longer authorised.
        """
        key = (path, query)
        sent = 0
        view = self._views.setdefault(key, LivePage())
        view.subscribers += 1
        try:
            while is_authorised():
                await self._refresh(view, path, query)
                if not view.parts:
                    yield PAGE_DELETED_SSE_EVENT
                    return
                yield view.sse_events_since(sent)
                sent = view.generation
                assert view.changed is not None  # noqa: S101 - it was refreshed
                await self._poll.sleep_until_change(view.changed, math.inf)
                if self._poll.is_closing:
                    return
        finally:
            view.subscribers -= 1
            if not view.subscribers:
                self._views.pop(key, None)

    async def _refresh(self, view: LivePage, path: str, query: str) -> None:
        """Render a page again if it is stale. One render serves all of the page's subscribers."""
        clock = asyncio.get_running_loop().time
        async with view.lock:
            if not view.is_stale(clock()):
                return
            begins_at = max(view.rendered_at + RENDER_INTERVAL_MIN, self._free_at)
            await asyncio.sleep(max(begins_at - clock(), 0.0))
            view.changed = self._poll.changes.next_change_event()
            view.rendered_at = clock()
            view.update(await self._render(path, query))
            self._free_at = clock() + (clock() - view.rendered_at) * PAUSE_TO_RENDER_TIME_RATIO
