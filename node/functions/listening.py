"""The MQTT trigger: receives one function's messages from a broker at its site.

A message is acknowledged once it is on disk. The broker queues further messages while
the inbox is full or the device is offline. Messages queued for a removed deployment of
the same name are dropped.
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
"""Seconds between retries while the broker is missing or the inbox is full."""
KEPT_FOR = 7 * 86_400
"""Seconds for which the broker queues messages for an offline device."""


class Listening(Struct, frozen=True, kw_only=True):
    """One function's MQTT subscription."""

    client_id: str
    topic: str
    inbox: Inbox
    where: Callable[[], BrokerPlace | str]
    """Returns the broker's current address, or why it cannot be reached."""
    route: Callable[[str, int], Endpoint]
    """The egress check, for a broker that the manifest names by host or address."""
    came: Callable[[], None]
    """Called when there is a new message."""
    says: Callable[[str], None]
    """Called with an error message, or with "" once it is resolved."""

    async def run(self) -> None:
        """Listen until cancelled."""
        while True:
            broker = self.where()
            if isinstance(broker, str):
                self.says(broker)
            else:
                await self._listen(broker)
            await asyncio.sleep(LOOK_EVERY)

    async def _listen(self, address: BrokerPlace) -> None:
        """Receive from one broker until it disconnects; it may then have moved."""
        settings = Settings(
            host=address.host,
            port=address.port,
            # Only a replica of a service that the function may call has a mark.
            through=Way(*address, route=None if address.mark else self.route),
            client_id=self.client_id,
            clean_start=self.inbox.is_new,
            session_for=KEPT_FOR,
        )
        async with Broker(settings, rng=Random()) as broker:  # noqa: S311 - no secret
            await broker.subscribe(self.topic)
            async for event in broker:
                match event:
                    case Message():
                        await self._store(event)
                    case Disconnected():
                        self.says(f"cannot reach its broker: {event.reason}")
                        return
                    case _:
                        self.inbox.open()
                        self.says("")

    async def _store(self, message: Message) -> None:
        """Write a message to disk, retrying until it succeeds."""
        while True:
            try:
                self.inbox.put(message.topic, message.payload)
                break
            except StoreError as error:
                self.says(str(error))
                await asyncio.sleep(LOOK_EVERY)
        self.says("")
        self.came()
