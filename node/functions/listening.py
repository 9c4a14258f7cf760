"""Takes messages of a site's broker, for one function.

One is acknowledged when it is on disk. While the inbox is full, the broker keeps the
others; so it does while this device is away. What it kept for a deployment of the same
name that has ended is dropped.
"""

import asyncio
from collections.abc import Callable
from random import Random

from msgspec import Struct

from edge.errors import StoreError
from edge.mqtt.client import Broker, Disconnected, Message, Settings
from edge.mqtt.dial import Way
from edge.services.egress import Endpoint
from node.functions.places import BrokerPlace
from node.runs.inbox import Inbox

LOOK_EVERY = 1.0
"""Seconds between looks for a broker that is not there, or a full inbox."""
KEPT_FOR = 7 * 86_400
"""Seconds for which a broker keeps messages for a device that is away."""


class Listening(Struct, frozen=True, kw_only=True):
    """One function's ear."""

    client_id: str
    topic: str
    inbox: Inbox
    where: Callable[[], BrokerPlace | str]
    """Returns where the broker is now, or why it cannot be reached."""
    route: Callable[[str, int], Endpoint]
    """The egress check, for a broker that the manifest names by host or address."""
    came: Callable[[], None]
    """Called when there is a new message."""
    says: Callable[[str], None]
    """Called with what is in the way, "" when nothing is."""

    async def run(self) -> None:
        """Listen until cancelled."""
        while True:
            found = self.where()
            if isinstance(found, str):
                self.says(found)
            else:
                await self._listen(found)
            await asyncio.sleep(LOOK_EVERY)

    async def _listen(self, way: BrokerPlace) -> None:
        """Stay with one broker until it is gone: then it may be elsewhere."""
        settings = Settings(
            host=way.host,
            port=way.port,
            # Only a replica of a service that the function may call has a mark.
            through=Way(*way, route=None if way.mark else self.route),
            client_id=self.client_id,
            clean_start=self.inbox.is_new,
            session_for=KEPT_FOR,
        )
        async with Broker(settings, rng=Random()) as broker:  # noqa: S311 - no secret
            await broker.subscribe(self.topic)
            async for event in broker:
                match event:
                    case Message():
                        await self._keep(event)
                    case Disconnected():
                        self.says(f"cannot hear its broker: {event.reason}")
                        return
                    case _:
                        self.inbox.open()
                        self.says("")

    async def _keep(self, message: Message) -> None:
        """Return when a message is on disk; then the broker forgets it."""
        while True:
            try:
                self.inbox.put(message.topic, message.payload)
                break
            except StoreError as error:
                self.says(str(error))
                await asyncio.sleep(LOOK_EVERY)
        self.says("")
        self.came()
