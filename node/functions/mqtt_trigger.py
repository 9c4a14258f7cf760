"""The MQTT trigger: passes the messages of a site's broker to a function or to ``collect``.

Retained messages are requested only if the receiver (`MessageSink`) asks for them. The broker sends
them again in each new session, as after a failover, so a function would process an old message
twice.
"""

import asyncio
import hashlib
from collections.abc import Callable
from random import Random
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import EdgeError
from edge.mqtt.client import MqttClient, MqttSettings
from edge.mqtt.dial import DialTarget
from edge.mqtt.events import Connected, Disconnected, MqttMessage, PublishResult
from edge.services.egress import Endpoint
from node.functions import reconnects
from node.functions.broker_access import BrokerAccess
from node.functions.broker_lookup import BrokerAddress

PORTABLE_CLIENT_ID_MAX = 23
"""Every broker must accept this many letters and digits (MQTT 5.0, section 3.1.3.1)."""
SITE_KEEPALIVE, EXTERNAL_KEEPALIVE = 10, 60
"""Idle seconds before a ping; a dead connection is noticed after twice that.

An external broker may be behind a metered link.
"""


class MessageSink(Protocol):
    """Receives a subscription's messages, and chooses their delivery guarantees."""

    async def prepare_session(self, settings: MqttSettings) -> MqttSettings | Disconnected:
        """Adapt the settings of a clean session, or return why the broker cannot be used."""

    async def subscribe(self, broker: MqttClient, topic: str, *, is_resumed: bool) -> PublishResult:
        """Subscribe to the topic. Messages of a resumed session may arrive meanwhile."""

    async def wait_for_new_options(self) -> None:
        """Return when `subscribe` must be called again on the same connection."""

    async def put(self, message: MqttMessage) -> None:
        """Handle a message, which is acknowledged afterwards."""


class BrokerRoutes(Protocol):
    """The part of `NetworkManager` that shows when a broker moves."""

    async def wait_for_routes(self) -> None: ...
    def is_draining(self, address: str) -> bool: ...


class MqttTrigger(Struct, kw_only=True):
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
    on_answer: Callable[[], None] = lambda: None
    """Called when an attempt has reached the broker, whether it has subscribed or failed."""
    routes: BrokerRoutes | None = None
    """None if the broker's address is fixed."""
    allows_mqtt311: bool = False
    """Whether to fall back to MQTT 3.1.1. The sink must then expect retained messages."""
    is_refused: bool = False
    """Whether the broker refused the last attempt that has ended."""
    _subscribed: set[BrokerAddress] = set()

    async def run(self) -> None:
        """Receive messages until cancelled, and reconnect whenever the broker moves or fails.

        While the broker is being updated, its clients may still publish to the old container. So
        the connection to that container stays open beside the new one.
        """
        tasks: dict[BrokerAddress, asyncio.Task[None]] = {}
        located: BrokerAddress | str = ""
        async with asyncio.TaskGroup() as group:
            while True:
                tasks = {address: task for address, task in tasks.items() if not task.done()}
                previous = located
                located = self.locate_broker()
                if isinstance(located, BrokerAddress):
                    for address in tasks.keys() - {located}:
                        if not (self.routes and self.routes.is_draining(address.host)):
                            tasks.pop(address).cancel()
                    if located not in tasks:
                        tasks[located] = group.create_task(self._stay_connected(located))
                    elif located != previous and located in self._subscribed:
                        self.on_problem("")
                elif not self._subscribed:
                    self.on_problem(located)
                    while tasks:  # an attempt to reach a stopped container would hang
                        tasks.popitem()[1].cancel()
                await (self.routes.wait_for_routes() if self.routes else asyncio.Event().wait())

    async def _stay_connected(self, address: BrokerAddress) -> None:
        clock = asyncio.get_running_loop().time
        delay = 0.0
        while self.locate_broker() == address:
            began_at = clock()
            try:
                end = _explain_disconnect(await self._log_in_and_listen(address))
                self.is_refused = end.is_refusal
            except EdgeError as error:
                end = Disconnected(reason=str(error), is_refusal=True)
            if self.locate_broker() not in self._subscribed:
                self.on_problem(end.reason)
            if not end.is_unreachable:
                self.on_answer()
            # Not before, because a function's session has queued messages under the longer ID.
            if end.is_client_id_refused and not self.client_id.isalnum():
                self.client_id = portable_client_id("tutti", self.client_id)
            delay = reconnects.next_delay(delay, address, end, clock() - began_at)
            await asyncio.sleep(delay)

    async def _log_in_and_listen(self, address: BrokerAddress) -> Disconnected:
        """Receive messages from the MQTT broker at ``address``; return why that ended."""
        for password in self.access.passwords():
            for is_mqtt5 in (True, False):
                settings = await self._prepare_session(address, password)
                if isinstance(settings, Disconnected):
                    end = settings
                    break
                settings = replace(settings, is_mqtt5=is_mqtt5)
                async with MqttClient(settings, rng=Random()) as broker:  # noqa: S311 - no secret
                    event = await anext(broker)
                    if not isinstance(event, Disconnected):
                        if self.access.accepted and password is not None:
                            self.access.accepted.record_login(password)
                        is_resumed = isinstance(event, Connected) and event.session_present
                        return await self._listen(broker, address, is_resumed=is_resumed)
                end = event
                # Some older brokers close the connection instead of refusing the version.
                if not (self.allows_mqtt311 and (end.lacks_mqtt5 or end.is_unanswered)):
                    break
            if not end.is_refusal:
                break
        return end

    async def _prepare_session(
        self, address: BrokerAddress, password: bytes | None
    ) -> MqttSettings | Disconnected:
        settings = MqttSettings(
            host=self.access.source.host,
            port=address.port,
            # Only a replica of a service that the function may call has a mark.
            through=DialTarget(*address, route=None if address.mark else self.route),
            client_id=self.client_id,
            receives_retained=False,
            keepalive=SITE_KEEPALIVE if address.mark else EXTERNAL_KEEPALIVE,
            login=self.access.login(password),
            tls=await self.access.tls_context(),
            check_certificate=self.access.check_expiry,
        )
        return await self.sink.prepare_session(settings)

    async def _listen(
        self, broker: MqttClient, address: BrokerAddress, *, is_resumed: bool
    ) -> Disconnected:
        """Subscribe and receive until disconnected.

        Both run at once, because a session's backlog arrives before the subscription is confirmed.
        """
        async with asyncio.TaskGroup() as group:
            tasks = (
                group.create_task(self._subscribe(broker, address, is_resumed=is_resumed)),
                group.create_task(self._receive(broker)),
            )
            done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in pending:
                task.cancel()
        return done.pop().result()

    async def _receive(self, broker: MqttClient) -> Disconnected:
        while not isinstance(event := await anext(broker), Disconnected):
            if isinstance(event, MqttMessage):
                await self.sink.put(event)
        return event

    async def _subscribe(
        self, broker: MqttClient, address: BrokerAddress, *, is_resumed: bool
    ) -> Disconnected:
        """Subscribe, and subscribe again whenever the options change; return only on a refusal."""
        topic = self.access.source.topic
        try:
            while True:
                result = await self.sink.subscribe(broker, topic, is_resumed=is_resumed)
                if result is PublishResult.REFUSED:
                    reason = f"it refused the subscription to {topic}: check its ACL"
                    return Disconnected(reason=reason, is_refusal=True)
                if result is PublishResult.ACCEPTED:
                    self._subscribed.add(address)
                    self.on_problem("")
                    self.on_answer()
                await self.sink.wait_for_new_options()
        except EdgeError as error:
            return Disconnected(reason=str(error), is_refusal=True)
        finally:
            self._subscribed.discard(address)


def portable_client_id(prefix: str, identity: str) -> str:
    return f"{prefix}{hashlib.sha256(identity.encode()).hexdigest()}"[:PORTABLE_CLIENT_ID_MAX]


def _explain_disconnect(event: Disconnected) -> Disconnected:
    verb = "use" if event.is_refusal else "reach"
    return replace(event, reason=f"cannot {verb} the MQTT broker: {event.reason}")
