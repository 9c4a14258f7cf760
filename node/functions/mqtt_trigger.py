"""The MQTT trigger: passes the messages of a site's broker to a function or to ``collect``.

Retained messages are not requested when subscribing. The broker would send them again for
each new session, for example after a failover. A function would then repeat an old order, and an
old reading would look new.
"""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Protocol

from msgspec import Struct

from edge.errors import EdgeError
from edge.mqtt.client import Disconnected, MqttClient, MqttMessage, MqttSettings, PublishResult
from edge.mqtt.dial import DialTarget
from edge.services.egress import Endpoint
from node.functions.broker_access import BrokerAccess
from node.functions.broker_lookup import BrokerAddress

RETRY_INTERVAL = 1.0
"""Seconds between retries while the broker is missing or the inbox is full."""
MAX_REFUSED_RETRY_INTERVAL = 30.0
"""The longest delay after a refusal. Brokers log failed logins, and some ban fast retries."""
SITE_KEEPALIVE, EXTERNAL_KEEPALIVE = 10, 60
"""Idle seconds before a ping; a dead connection is noticed after twice that.

An external broker may be behind a metered link.
"""


class MessageSink(Protocol):
    """Receives a subscription's messages, and chooses their delivery guarantees."""

    async def prepare_session(self, settings: MqttSettings) -> MqttSettings | Disconnected:
        """Adapt the settings of a clean session, or return why the broker cannot be used."""

    async def subscribe(self, broker: MqttClient, topic: str, *, is_resumed: bool) -> PublishResult:
        """Subscribe on a new connection."""

    async def put(self, message: MqttMessage) -> None:
        """Handle a message, which is acknowledged afterwards."""


class MqttTrigger(Struct, frozen=True, kw_only=True):
    """One MQTT subscription."""

    client_id: str
    sink: MessageSink
    access: BrokerAccess
    locate_broker: Callable[[], BrokerAddress | str]
    """Returns the broker's current address, or why it cannot be reached."""
    route: Callable[[str, int], Endpoint]
    """Checks the egress policy for a broker that the manifest names by host or IP address."""
    on_problem: Callable[[str], None]
    """Called with an error message, or with "" once it is resolved."""

    async def run(self) -> None:
        """Receive messages, reconnecting as needed, until cancelled."""
        delay = RETRY_INTERVAL
        while True:
            broker = self.locate_broker()
            try:
                end = (
                    Disconnected(reason=broker)
                    if isinstance(broker, str)
                    else await self._listen(broker)
                )
            except EdgeError as error:
                end = Disconnected(reason=str(error), is_refusal=True)
            self.on_problem(end.reason)
            delay = min(2 * delay, MAX_REFUSED_RETRY_INTERVAL) if end.is_refusal else RETRY_INTERVAL
            await asyncio.sleep(delay)

    async def _listen(self, address: BrokerAddress) -> Disconnected:
        """Receive messages from the MQTT broker at ``address``; return why that ended."""
        settings = MqttSettings(
            host=self.access.source.host,
            port=address.port,
            # Only a replica of a service that the function may call has a mark.
            through=DialTarget(*address, route=None if address.mark else self.route),
            client_id=self.client_id,
            receives_retained=False,
            keepalive=SITE_KEEPALIVE if address.mark else EXTERNAL_KEEPALIVE,
            login=self.access.login(),
            tls=await self.access.tls_context(),
            check_certificate=self.access.check_expiry,
        )
        prepared = await self.sink.prepare_session(settings)
        if isinstance(prepared, Disconnected):
            return _explain_disconnect(prepared)
        topic = self.access.source.topic
        async with MqttClient(prepared, rng=Random()) as broker:  # noqa: S311 - no secret
            while True:
                match event := await anext(broker):
                    case MqttMessage():
                        await self.sink.put(event)
                    case Disconnected():
                        return _explain_disconnect(event)
                    case _:
                        is_resumed = event.session_present
                        result = await self.sink.subscribe(broker, topic, is_resumed=is_resumed)
                        if result is PublishResult.ACCEPTED:
                            self.on_problem("")
                        elif result is PublishResult.REFUSED:
                            reason = f"the MQTT broker refused the subscription to {topic}"
                            return Disconnected(reason=f"{reason}: check its ACL", is_refusal=True)


def _explain_disconnect(event: Disconnected) -> Disconnected:
    verb = "use" if event.is_refusal else "reach"
    reason = f"cannot {verb} the MQTT broker: {event.reason}"
    return Disconnected(reason=reason, is_refusal=event.is_refusal)
