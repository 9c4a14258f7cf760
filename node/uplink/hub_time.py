"""Fetches the hub's time for a device that has an update window, but no NTP.

The hub's heartbeat cannot serve for this: it comes only twice an hour, and not at all on a metered
uplink. A retained message has an unknown age.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec import Struct, field

from edge import tls
from edge.errors import EdgeError
from node.images.source_config import HubSourceConfig
from node.lazy_service import OptionalService
from node.rollout.update_clock import HubTime
from node.uplink.https import HubApi
from node.uplink.hub_connection import HubConnection

INITIAL_RETRY_DELAY = 15.0
"""Seconds until a failed request is repeated. The delay doubles, up to the report interval."""


class HubTimeService(OptionalService, Struct, kw_only=True):
    """Asks the hub for its time while that is wanted, at most once in each report interval."""

    hub_time: HubTime
    link: HubConnection
    hubs: Callable[[], Sequence[HubSourceConfig]]
    on_change: Callable[[], None]
    _is_due: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self) -> None:
        if self.hub_time.is_wanted and self.link.is_connected:
            self._is_due.set()

    async def run(self) -> None:
        interval = self.link.profile.report_every
        retry_delay = INITIAL_RETRY_DELAY
        while True:
            await self._is_due.wait()
            at = await asyncio.to_thread(self._fetch, self.hubs())
            if at is None:
                await asyncio.sleep(retry_delay)
                retry_delay = min(2 * retry_delay, interval)
            else:
                self.hub_time.record(at)
                self.on_change()
                retry_delay = INITIAL_RETRY_DELAY
                await asyncio.sleep(interval)
            self._is_due.clear()

    def _fetch(self, hubs: Sequence[HubSourceConfig]) -> float | None:
        check = self.link.agent.device.verify_peer_certificate
        for hub in hubs:
            context = tls.client_context(hub.ca.encode())
            for url, name in hub.endpoints:
                with suppress(EdgeError):
                    return HubApi(url, context, check, name, hub.proxy).fetch_time()
        return None
