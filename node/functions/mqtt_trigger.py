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
from edge.mqtt.client import Disconnected, MqttClient, MqttMessage, MqttSettings
from edge.mqtt.dial import DialTarget
from edge.services.egress import Endpoint
from node.functions.broker_lookup import BrokerAddress
from node.runs.inbox import FunctionInbox

RETRY_INTERVAL = 1.0
"""Seconds between retries while the broker is missing or the inbox is full."""
SESSION_EXPIRY = 7 * 86_400
"""Seconds for which the broker queues messages for an offline device."""


class MqttTrigger(Struct, frozen=True, kw_only=True):
    """One function's MQTT subscription."""

    client_id: str
    topic: str
    inbox: FunctionInbox
    locate_broker: Callable[[], BrokerAddress | str]
    """Returns the broker's current address, or why it cannot be reached."""
    route: Callable[[str, int], Endpoint]
    """Checks the egress policy for a broker that the manifest names by host or IP address."""
    on_message: Callable[[], None]
    """Called when there is a new message."""
    on_problem: Callable[[str], None]
    """Called with an error message, or with "" once it is resolved."""

    async def run(self) -> None:
        """Receive the function's MQTT messages, reconnecting as needed, until cancelled."""
        while True:
            broker = self.locate_broker()
            if isinstance(broker, str):
                self.on_problem(broker)
            else:
                await self._listen(broker)
            await asyncio.sleep(RETRY_INTERVAL)

    async def _listen(self, address: BrokerAddress) -> None:
        """Receive messages from the MQTT broker at ``address`` until it disconnects."""
        settings = MqttSettings(
            host=address.host,
            port=address.port,
            # Only a replica of a service that the function may call has a mark.
            through=DialTarget(*address, route=None if address.mark else self.route),
            client_id=self.client_id,
            clean_start=self.inbox.is_new,
            session_for=SESSION_EXPIRY,
        )
        async with MqttClient(settings, rng=Random()) as broker:  # noqa: S311 - no secret
            await broker.subscribe(self.topic)
            async for event in broker:
                match event:
                    case MqttMessage():
                        await self._store(event)
                    case Disconnected():
                        self.on_problem(f"cannot reach the MQTT broker: {event.reason}")
                        return
                    case _:
                        self.inbox.mark_topic_subscribed()
                        self.on_problem("")

    async def _store(self, message: MqttMessage) -> None:
        """Write a message to disk, retrying until it succeeds."""
        while True:
            try:
                self.inbox.put(message.topic, message.payload)
                break
            except StoreError as error:
                self.on_problem(str(error))
                await asyncio.sleep(RETRY_INTERVAL)
        self.on_problem("")
        self.on_message()
