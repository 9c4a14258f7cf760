"""The hub's MQTT client: receives device messages and publishes the desired state.

It starts once the hub is adopted and runs until the daemon exits. After a reconnect
everything is published again, because the broker may have lost its data.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from edge import tls, topics
from edge.errors import StoreError
from edge.mqtt import connection
from edge.mqtt.client import Broker, Check
from edge.mqtt.events import Connected, Delivery, Disconnected, Message
from edge.names import HUB_IDENTITY, FleetName, NodeName
from edge.remote import frames
from hub.broker import access, mosquitto, mosquitto_config
from hub.broker.access import Admission, Door
from hub.broker.checks.examiner import Examiner
from hub.broker.mosquitto import Mosquitto
from hub.broker.publisher import Publisher
from hub.intake.writer import Desk
from hub.keys import enrolment, identity
from hub.settings import Settings

BROKER_FOLDER = "broker"
BEACON_EVERY = 1800.0
"""Seconds between hub beacons, which prove that the published state is fresh.

Storing one writes 200 kB to a device's flash; an idle device writes nothing else.
"""
KEEPALIVE = 10
"""Seconds.

The hub notices a broker that lost power within twice this time. Devices use a longer
interval, because each ping costs them traffic.
"""
SESSION_FOR = 3600
"""Seconds for which the broker queues device messages while the hub is down."""
QUEUE_MAX = 128
"""Unacknowledged messages the broker may send; each takes the hub about 0.3 ms."""
READY_FOR = 3.0
"""Seconds between wake-up messages to devices; Podman's service stays up for five."""
READY_MAX = 250
"""Largest fleet that gets wake-up messages.

Each costs every device 60 bytes and a tenth of a second, even if the deploy does not
affect it.
"""
AGAIN_AFTER = 1.0  # seconds, after a beacon could not be stored
CALL_TRIES, CALL_AGAIN = 20, 0.25
"""Attempts to publish a frame of a remote call, and the seconds between them."""

Say = Callable[[str], None]


@dataclass(slots=True, kw_only=True)
class Link:
    """The hub's connection to its built-in or external broker."""

    desk: Desk
    settings: Settings
    rng: Random
    say: Say
    check: Check | None = None
    """Confirms that this hub is still the leader before it connects; otherwise its
    connection would disconnect the new leader."""
    starts: int = 0
    """The built-in broker's start count at the time of the last connect."""

    def __post_init__(self) -> None:
        """Mark device presence as unknown until the first connect."""
        self.desk.state.listens_since = math.inf

    async def run(self) -> None:
        """Run until cancelled; raise `ConfigError` if the broker program is missing."""
        await self.desk.adopted.wait()
        builtin = await self._builtin_broker()
        settings = self._connection_settings()
        endpoint = Door(
            host=settings.host,
            port=settings.port,
            judge=self._verify_certificate,
            mosquitto=builtin,
        )
        evictor = Admission(desk=self.desk, door=endpoint, folder=self.settings.state)
        if builtin is not None:  # a freshly started broker has no old connections
            evictor.evicted.update(enrolment.revoked_names(self.desk.state.ledger))
            revoked = self.desk.state.revoked_viewers(self.desk.clock())
            evictor.evicted_serials.update(each.serial for each in revoked)
        async with asyncio.TaskGroup() as tasks:
            if builtin is not None:
                tasks.create_task(builtin.run())
                await builtin.ready.wait()
            async with Broker(settings, rng=self.rng, check=self.check) as broker:
                publisher = Publisher(self.desk, broker, is_own=builtin is not None)
                checks = Examiner(self.desk, broker, settings)
                tasks.create_task(checks.run())
                calls = self._forward_calls(broker)
                timers = self._beacon_loop(), self._wake_devices(broker), calls
                for loop in (
                    evictor.run(),
                    publisher.run(),
                    publisher.repeat(),
                    *timers,
                ):
                    tasks.create_task(loop)
                await broker.subscribe(*topics.for_hub(self._fleet))
                await broker.subscribe(topics.telemetry(self._fleet), qos=0)
                async for event in broker:
                    if isinstance(event, Message) and _is_document_upload(event):
                        await self._receive_documents(event)
                    elif not checks.takes(event):
                        self._handle_event(event, publisher, builtin)

    async def _receive_documents(self, message: Message) -> None:
        try:
            await self.desk.hand_in(message)
        except StoreError as error:
            self.say(str(error))  # the device is asked again

    def _handle_event(
        self,
        event: Connected | Disconnected | Message,
        publisher: Publisher,
        builtin: Mosquitto | None,
    ) -> None:
        match event:
            case Message():
                node, leaf = topics.parse_node(self._fleet, event.topic) or ("", "")
                if leaf == "answer":
                    self.desk.calls.put(node, event.payload)
                    return
                if leaf == "status" and not event.retain:
                    self.desk.calls.leave(node, self.desk.clock())
                self.desk.hear(event)
            case Connected():
                self.say("connected to the broker")
                self.desk.tell(
                    "connected", "broker", "republishing all retained messages"
                )
                self._record_connect(builtin)
                publisher.start_over()
            case Disconnected():
                self.say(f"not connected to the broker: {event.reason}")
                self.desk.tell("disconnected", "broker", event.reason)

    def _record_connect(self, builtin: Mosquitto | None) -> None:
        """Record since when the hub has been receiving messages without a gap.

        The broker queues messages while the hub is away. A freshly started built-in
        broker has no clients. An external broker may have lost last wills, so a device
        that does not answer what is published now counts as offline.
        """
        state, now = self.desk.state, self.desk.clock()
        is_restarted = builtin is not None and builtin.starts != self.starts
        if builtin is not None and is_restarted:
            self.starts, state.broker_since = builtin.starts, now
        if builtin is None:
            state.broker_since = now
        if is_restarted or math.isinf(state.listens_since):
            state.listens_since = now
            self.desk.agenda.to_decide.set()

    async def _forward_calls(self, broker: Broker) -> None:
        """Forward operators' call frames to devices; a lost frame ends its call."""
        while True:
            outgoing = await self.desk.calls.to_devices.get()
            topic = topics.call(self._fleet, NodeName(outgoing.node))
            for _ in range(CALL_TRIES):  # devices ignore duplicates
                delivery = await broker.publish(topic, outgoing.frame)
                if delivery is not Delivery.OFFLINE:
                    break
                await asyncio.sleep(CALL_AGAIN)
            if not delivery:
                self.desk.calls.close(outgoing.frame[: frames.ID_BYTES])

    async def _wake_devices(self, broker: Broker) -> None:
        """Ask devices to wake Podman while `edgectl deploy` is still starting."""
        is_deploying = self.desk.agenda.is_deploying
        while True:
            await is_deploying.wait()
            is_deploying.clear()
            if len(self.desk.state.ledger.names) <= READY_MAX:
                await broker.publish(topics.soon(self._fleet), b"{}", qos=0)
                await asyncio.sleep(READY_FOR)

    async def _beacon_loop(self) -> None:
        while True:
            try:
                await self.desk.beacon()
            except StoreError as error:
                self.say(str(error))
                await asyncio.sleep(AGAIN_AFTER)
            else:
                await asyncio.sleep(BEACON_EVERY)

    async def _builtin_broker(self) -> Mosquitto | None:
        if not self.settings.is_supervising:
            return None
        address = self.settings.own_broker
        config = mosquitto_config.BrokerSettings(
            folder=str(self.settings.state / BROKER_FOLDER),
            port=address.port,
            address=address.host,
        )
        supervision = mosquitto.Supervision(
            config=config,
            fleet=self._fleet,
            command=self.settings.mosquitto or (mosquitto.PROGRAM,),
        )
        async with self.desk.settled() as state:
            credentials = access.material(self.desk, state, self.desk.clock())
        return Mosquitto(
            supervision, credentials, log=lambda line: self.say(f"broker: {line}")
        )

    def _connection_settings(self) -> connection.Settings:
        address = self.settings.broker_connect
        now = self.desk.clock()
        return connection.Settings(
            host=address.host,
            port=address.port,
            client_id=HUB_IDENTITY,
            tls=identity.broker_context(self.desk.identity, now),
            judge=self._verify_certificate,
            clean_start=False,
            session_for=SESSION_FOR,
            keepalive=KEEPALIVE,
            queue_max=QUEUE_MAX,
        )

    def _verify_certificate(self, certificate: object) -> None:
        if isinstance(certificate, dict):
            floor = self.desk.state.ledger.floor
            tls.check_validity(certificate, self.desk.clock(), floor)

    @property
    def _fleet(self) -> FleetName:
        return FleetName(self.desk.state.ledger.fleet)


def _is_document_upload(message: Message) -> bool:
    return message.topic.endswith("/documents")
