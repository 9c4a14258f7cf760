"""Writes a function's MQTT messages to its inbox.

A message is acknowledged once it is on disk. The broker queues further messages while
the inbox is full or the device is offline. Messages queued for a removed deployment of
the same name are dropped.
"""

import asyncio
from collections.abc import Callable
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.mqtt.client import Disconnected, MqttClient, MqttMessage, MqttSettings, PublishResult
from node.functions.reconnects import RETRY_INTERVAL
from node.runs.inbox import FunctionInbox

SESSION_EXPIRY = 7 * 86_400
"""Seconds for which the broker queues messages for an offline device."""


class InboxSink(Struct, frozen=True, kw_only=True):
    """The `MessageSink` of a function."""

    inbox: FunctionInbox
    on_message: Callable[[], None]
    on_problem: Callable[[str], None]
    on_session_lost: Callable[[], None]
    """Called when the broker no longer has the session, and so has dropped its messages."""

    async def prepare_session(self, settings: MqttSettings) -> MqttSettings | Disconnected:
        """Ask for a persistent session, after discarding that of a removed deployment.

        That needs a connection of its own, because Mosquitto 2.0 does not save a session that began
        with clean start. Its next restart would lose the subscription and the queued messages.
        """
        if self.inbox.is_new:
            async with MqttClient(settings, rng=Random()) as broker:  # noqa: S311 - no secret
                event = await anext(broker)
            if isinstance(event, Disconnected):
                return event
        return replace(settings, clean_start=False, session_for=SESSION_EXPIRY)

    async def subscribe(self, broker: MqttClient, topic: str, *, is_resumed: bool) -> PublishResult:
        previous = self.inbox.subscribed_topic()
        if previous and not is_resumed:
            self.on_session_lost()
        result = await broker.replace_subscription(topic, previous)
        if result is PublishResult.ACCEPTED:
            self.inbox.mark_topic_subscribed(topic)
        return result

    async def wait_for_new_options(self) -> None:
        await asyncio.Event().wait()

    async def put(self, message: MqttMessage) -> None:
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
