"""Long polling with ETags, and pagination, for the API.

An unchanged response has the same ETag; a request with ``wait`` is answered when it
changes. Rendering a response walks the whole fleet, so all long polls together use at
most a tenth of the time on average, however often devices report.
"""

import asyncio
import hashlib
from collections.abc import Callable

import msgspec
from msgspec import Struct, field

from edge.api.inventory import InventoryPage
from edge.api.nodes import Nodes
from edge.api.telemetry import DeviceMetricsPage
from edge.util.async_events import wait_for_event
from hub.fleet.rate_limits import MAX_LONG_POLL_SECONDS
from hub.intake.work_queue import ChangeNotifier
from hub.store.state import FleetView

LONG_POLL_REFRESH_INTERVAL = 5.0
"""Seconds after which a long poll rebuilds its response even without a change notification.

A device's state can also change through a timeout, which sends no notification.
"""
PAUSE_TO_RENDER_TIME_RATIO = 10.0
"""The pause after building a response, as a multiple of the time that building it took."""
SLEEP_MAX_SECONDS = 1.0
"""The longest single sleep of a long poll, so that the hub can shut down within two seconds."""
QUIET_SECONDS = 0.05
"""A burst of changes, such as the reports after a deploy, has ended after this much silence."""
EARLY_MAX_SECONDS = 1.0
"""How much of its pause a long poll may skip when a burst ends. Later polls pause that longer."""
RENDER_WAIT_MAX_SECONDS = 3.0
"""The longest that a long poll waits for its turn to build a response, in seconds.

That is enough to build ten responses for a fleet of 10,000 devices.
"""
PAGE_SNAPSHOT_TTL = 5.0
"""Seconds for which later pages of a list reuse the first page's snapshot."""
ETAG_HEX_DIGITS = 32


class BodyWithEtag(Struct, frozen=True, kw_only=True):
    """A response body and its ETag."""

    body: bytes
    tag: str


def encode_with_etag(value: object) -> BodyWithEtag:
    """Encode a value as JSON and compute its ETag."""
    body = msgspec.json.encode(value)
    digest = hashlib.sha256(body).hexdigest()
    return BodyWithEtag(body=body, tag=f'"{digest[:ETAG_HEX_DIGITS]}"')


class DevicePaginator:
    """Paginates device lists, reusing one fleet snapshot for consecutive pages."""

    def __init__(self, render: Callable[[], FleetView]) -> None:
        self._snapshot = render
        self._view: FleetView | None = None
        self._snapshot_at = 0.0
        self._next = ""

    def page[DevicePageT: (Nodes, DeviceMetricsPage, InventoryPage)](
        self, after: str, now: float, fill: Callable[[FleetView], DevicePageT]
    ) -> DevicePageT:
        """Return the page of devices after the name ``after``; ``fill`` builds the page."""
        is_continuation = after == self._next and 0 <= now - self._snapshot_at < PAGE_SNAPSHOT_TTL
        if self._view is None or not is_continuation:
            self._view = self._snapshot()
            self._snapshot_at = now
        page = fill(self._view)
        self._next = page.next
        if not page.next:
            self._view = None
        return page


class LongPoller(Struct, kw_only=True):
    """Holds long-poll requests until their response changes, they time out or the hub stops."""

    changes: ChangeNotifier
    is_closing: bool = False
    _pause: float = 0.0
    """Seconds to pause between building two responses; proportional to the last one's duration."""
    _next_at: float = 0.0
    """Event loop time at which the next long poll may build its response."""
    _outdated: asyncio.Event = field(default_factory=asyncio.Event)
    """Is set once the fleet has changed since the last response was built."""

    async def wait_for_change(
        self, render: Callable[[], object], etag: str, wait: float
    ) -> BodyWithEtag:
        """Call ``render`` until its result no longer matches ``etag``, then return that result.

        Waits at most ``wait`` seconds. Exceptions from ``render`` propagate.
        """
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + min(wait, MAX_LONG_POLL_SECONDS)
        while True:
            if etag:
                await self._wait_for_turn()
            latest = self.changes.next_change_event()
            self._outdated = latest
            began = loop.time()
            result = encode_with_etag(render())
            self._pause = (loop.time() - began) * PAUSE_TO_RENDER_TIME_RATIO
            self._next_at = max(self._next_at, loop.time() + self._pause)
            if result.tag != etag or not await self.sleep_until_change(latest, ends_at):
                return result

    async def _wait_for_turn(self) -> None:
        """Wait until this long poll may build its response; polls are spaced out in time."""
        clock = asyncio.get_running_loop().time
        begins_at = min(max(clock(), self._next_at), clock() + RENDER_WAIT_MAX_SECONDS)
        self._next_at = begins_at + self._pause
        while not self.is_closing:
            change = self.changes.next_change_event()
            await asyncio.sleep(min(begins_at - clock(), QUIET_SECONDS))
            has_burst_ended = self._outdated.is_set() and not change.is_set()
            if begins_at - clock() <= (EARLY_MAX_SECONDS if has_burst_ended else 0.0):
                return

    async def sleep_until_change(self, latest: asyncio.Event, ends_at: float) -> bool:
        """Wait for the fleet to change; return whether the long poll has time left to check again.

        ``ends_at`` is in event loop time.
        """
        remaining = ends_at - asyncio.get_running_loop().time()
        if remaining <= 0 or self.is_closing:
            return False
        await wait_for_event(latest, min(remaining, LONG_POLL_REFRESH_INTERVAL))
        return True

    def close(self) -> None:
        """Make all waiting polls respond now."""
        self.is_closing = True
        self.changes.notify()
