"""The MQTT trigger: receives one function's messages from a broker at its site.

A message is acknowledged once it is on disk. The broker queues further messages while
the inbox is full or the device is offline. Messages queued for a removed deployment of
the same name are dropped.

Retained messages are not requested when subscribing. The broker would send them again for
each new session, for example after a failover, and the function would repeat an old order.
"""

import asyncio
from collections.abc import Callable
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import EdgeError, StoreError
from edge.mqtt.client import Disconnected, MqttClient, MqttMessage, MqttSettings, PublishResult
from edge.mqtt.dial import DialTarget
from edge.services.egress import Endpoint
from node.functions.broker_access import BrokerAccess
from node.functions.broker_lookup import BrokerAddress
from node.runs.inbox import FunctionInbox

RETRY_INTERVAL = 1.0
"""Seconds between retries while the broker is missing or the inbox is full."""
MAX_REFUSED_RETRY_INTERVAL = 30.0
"""The longest delay after a refusal. Brokers log failed logins, and some ban fast retries."""
SITE_KEEPALIVE, EXTERNAL_KEEPALIVE = 10, 60
"""Idle seconds before a ping; a dead connection is noticed after twice that.

An external broker may be behind a metered link.
"""
SESSION_EXPIRY = 7 * 86_400
"""Seconds for which the broker queues messages for an offline device."""


class MqttTrigger(Struct, frozen=True, kw_only=True):
    """One function's MQTT subscription."""

    client_id: str
    inbox: FunctionInbox
    access: BrokerAccess
    locate_broker: Callable[[], BrokerAddress | str]
    """Returns the broker's current address, or why it cannot be reached."""
    route: Callable[[str, int], Endpoint]
    """Checks the egress policy for a broker that the manifest names by host or IP address."""
    on_message: Callable[[], None]
    """Called when there is a new message."""
    on_problem: Callable[[str], None]
    """Called with an error message, or with "" once it is resolved."""
    on_session_lost: Callable[[], None]
    """Called when the broker no longer has the session, and so has dropped its messages."""

    async def run(self) -> None:
        """Receive the function's MQTT messages, reconnecting as needed, until cancelled."""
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
            clean_start=False,
            session_for=SESSION_EXPIRY,
            receives_retained=False,
            keepalive=SITE_KEEPALIVE if address.mark else EXTERNAL_KEEPALIVE,
            login=self.access.login(),
            tls=await self.access.tls_context(),
            check_certificate=self.access.check_expiry,
        )
        if self.inbox.is_new and (failure := await _discard_session(settings)):
            return _explain_disconnect(failure)
        async with MqttClient(settings, rng=Random()) as broker:  # noqa: S311 - no secret
            while True:
                match event := await anext(broker):
                    case MqttMessage():
                        await self._store(event)
                    case Disconnected():
                        return _explain_disconnect(event)
                    case _:
                        if not event.session_present and self.inbox.subscribed_topic():
                            self.on_session_lost()
                        if await self._subscribe(broker) is PublishResult.REFUSED:
                            topic = self.access.source.topic
                            reason = f"the MQTT broker refused the subscription to {topic}"
                            return Disconnected(reason=f"{reason}: check its ACL", is_refusal=True)

    async def _subscribe(self, broker: MqttClient) -> PublishResult:
        topic = self.access.source.topic
        result = await broker.replace_subscription(topic, self.inbox.subscribed_topic())
        if result is PublishResult.ACCEPTED:
            self.inbox.mark_topic_subscribed(topic)
            self.on_problem("")
        return result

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


async def _discard_session(settings: MqttSettings) -> Disconnected | None:
    """Make the broker drop the session of a removed deployment; return why that failed.

    This needs a connection of its own, because Mosquitto 2.0 does not save a session that began
    with clean start. Its next restart would lose the subscription and the queued messages.
    """
    temporary = replace(settings, clean_start=True, session_for=0)
    async with MqttClient(temporary, rng=Random()) as broker:  # noqa: S311 - no secret
        event = await anext(broker)
    return event if isinstance(event, Disconnected) else None


def _explain_disconnect(event: Disconnected) -> Disconnected:
    verb = "use" if event.is_refusal else "reach"
    reason = f"cannot {verb} the MQTT broker: {event.reason}"
    return Disconnected(reason=reason, is_refusal=event.is_refusal)
