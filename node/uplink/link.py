"""This device's end of the broker: what arrives goes to the agent, reports go out.

The link holds nothing that matters: a report is made anew from what is true when it can
be sent, events wait in the journal, and everything that arrives is judged before it
counts. A broker that is away only means that the hub learns later.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Protocol
from urllib.parse import urlsplit

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge import documents, tls, topics
from edge.documents import Report, schemas
from edge.errors import ConfigError, EdgeError
from edge.events import parts
from edge.mqtt import connection
from edge.mqtt.client import Broker
from edge.mqtt.events import Connected, Delivery, Disconnected, Message
from edge.mqtt.messages import NodeStatus, State
from edge.names import FleetName, NodeName
from edge.telemetry import messages
from netmesh import addresses, netlink
from node.desired.agent import Agent
from node.desired.wakeup import Bell
from node.device.journal import outgoing
from node.settings import Pace
from node.uplink import recovery

BROKER_PORT = 8883
SETTINGS_AGAIN = 10.0
"""Seconds until the certificate and the hub's address are read again."""
LOST_FOR = 15.0
"""Seconds without the broker, by one way, until another one is tried."""
DIRECT_AGAIN = 3600.0
"""Seconds until a device that is passed on tries whether it needs that still."""
LEAVE_WITHIN = 2.0
"""Seconds that a stop waits for the broker; the last will says the same later."""
EVENTS_AT_ONCE = 100
"""Events sent after a reconnect before the next report has its turn."""
NOTICE_WITHIN = 10.0
"""Seconds from a hub's first document until it is taken for one of the first release,
which never says what it reads. Others say so first of all; this is for slow lines."""


class StateListener(Protocol):
    """Hears whether the broker can be reached."""

    def __call__(self, *, is_connected: bool, is_passed_on: bool) -> None:
        """Take it in."""


class Link(Struct, kw_only=True):
    """One device's connection to the fleet's broker."""

    agent: Agent
    pace: Pace
    bell: Bell
    told: asyncio.Event
    """Set when the hub should hear what is held now."""
    rng: Random
    on_mesh: Callable[[bytes], None]
    """Given the mesh datagrams that neighbours left for us at the broker."""
    on_call: Callable[[bytes], None]
    """Given what operators say to this device, sealed."""
    on_work: Callable[[], None]
    """Called when there may soon be work for containers."""
    on_state: StateListener
    """Called when the connection came or went."""
    ways: Callable[[], Sequence[tuple[str, int]]] = tuple
    """Returns neighbours that reach the broker, and would pass us on to it."""
    state: str = "not connected yet"
    refused: asyncio.Event = field(default_factory=asyncio.Event)
    """Set while the broker refuses us: the certificate may have to be renewed."""
    fresh: asyncio.Event = field(default_factory=asyncio.Event)
    """Set on every new connection: what was told before may be lost."""
    behind: int = 0
    """The start of this daemon that the hub knows of and our restored disk does not."""
    clock_offset: float | None = None
    """Seconds the hub's clock was ahead of ours when it last said so."""
    notice_within: float = NOTICE_WITHIN
    _renewed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when there is a certificate for who could not connect without."""
    _asked: tuple[str, ...] = ()
    """Streams the hub lost and asked for."""
    _reads: schemas.Notice = field(
        default_factory=lambda: schemas.Notice(
            schema=schemas.FIRST, hub=schemas.newest()
        )
    )
    """Which schema numbers are read: by all as the hub said on this connection, by the
    hub as it said last."""
    _reads_parts: bool | None = None
    """Whether the hub reads the parts of events; None until this connection showed it.
    A report is made anew, but an event is told once: so long it waits."""
    _notice_due: asyncio.TimerHandle | None = None
    _broker: Broker | None = None
    _trust: int = 0
    """The version of the trust document the connection was made by."""
    _way: tuple[str, int] | None = None
    """The neighbour that passes us on, None while we need none."""
    _tried: int = 0
    """How many neighbours were."""
    _since: float = 0.0
    """When the connection came or went, or another way to it was tried."""

    @property
    def address(self) -> str:
        """Return this device's own address on the way to the broker, "" for none.

        Its IPv4 address there if it has one: neighbours of the first release need it.
        Where the broker is on this very machine, the one that others reach.
        """
        own = self._broker.own_address if self._broker is not None else ""
        is_plain = not own or (":" not in own and addresses.is_usable(own))
        return own if is_plain else addresses.beside(netlink.machine(), own)

    @property
    def is_connected(self) -> bool:
        """Return whether the broker can be reached now."""
        return self._broker is not None and self._broker.is_connected

    @property
    def passed_on_at(self) -> str:
        """Return where a neighbour passes us on to the hub, "" while none has to."""
        if self._way is None:
            return ""
        host, port = self._way
        return f"https://{f'[{host}]' if ':' in host else host}:{port - 1}"

    async def run(self) -> None:
        """Serve the connection until cancelled; without one, work goes on."""
        self._since = asyncio.get_running_loop().time()
        while True:
            try:
                settings = self.settings()
            except (EdgeError, OSError) as error:
                self.state = str(error)
                self.agent.tell("failed", "link", str(error))
                self.refused.set()
                await self._try_again()
            else:
                await self._serve(settings)

    async def _try_again(self) -> None:
        """Wait until what was missing may be there."""
        with suppress(TimeoutError):
            async with asyncio.timeout(SETTINGS_AGAIN):
                await self._renewed.wait()
        self._renewed.clear()

    async def _serve(self, settings: connection.Settings) -> None:
        async with Broker(settings, rng=self.rng) as broker:
            self._broker = broker
            heard = topics.for_node(self._fleet, self._name)
            if not self.pace.hears_beacons:
                heard = tuple(e for e in heard if e != topics.beacon(self._fleet))
            await broker.subscribe(*heard)
            async for event in broker:
                self._take(event)

    def settings(self) -> connection.Settings:
        """Return how to connect, from the newest trust and certificate."""
        device, trust = self.agent.device, self.agent.ledger.trust
        if trust is None or not trust.hubs:
            raise ConfigError("cannot connect: root named no hub yet")
        self._trust = trust.version
        parts = urlsplit(trust.hubs[0].broker)
        certificate = device.certificate.read_bytes()
        return connection.Settings(
            host=parts.hostname or "",
            port=parts.port or BROKER_PORT,
            through=self._way,
            client_id=device.name,
            tls=tls.device_context(trust.ca.encode(), certificate, device.identity.tls),
            judge=device.judge_peer,
            will=connection.Will(topic=self._status, payload=_state("offline")),
            keepalive=self.pace.keepalive,
        )

    @property
    def is_outdated(self) -> bool:
        """Return whether root named another hub since we connected, or to try anew.

        Without a broker for a while, a neighbour may reach it: each gets its turn, and
        the direct way before it.
        """
        trust = self.agent.ledger.trust
        is_newer = trust is not None and trust.version != self._trust
        return self._broker is not None and (is_newer or self._is_stuck)

    @property
    def _is_stuck(self) -> bool:
        waited = asyncio.get_running_loop().time() - self._since
        if self.is_connected:
            return self._way is not None and waited > DIRECT_AGAIN
        return waited > LOST_FOR and bool(self._way or self.ways())

    def _choose_way(self) -> None:
        """Go directly after each neighbour, and by the next neighbour after that."""
        if self._is_stuck:
            ways = self.ways()
            is_direct_due = self._way is not None or not ways
            self._way = None if is_direct_due else ways[self._tried % len(ways)]
            self._tried += not is_direct_due
            self._since = asyncio.get_running_loop().time()

    async def reload(self) -> None:
        """Connect again, as after the certificate or the hub's address changed.

        Retained messages come again with every new subscription.
        """
        self.refused.clear()
        if self._broker is None:
            self._renewed.set()
            return
        self._choose_way()
        try:
            settings = self.settings()
        except (EdgeError, OSError) as error:
            self.state = str(error)
            self.agent.tell("failed", "link", str(error))
            self.refused.set()
        else:
            await self._broker.reload(settings)

    async def send_report(self, report: Report) -> bool:
        """Sign and publish what the hub can read; return whether the broker has it."""
        report = replace(report, passed_on=self._way is not None)
        told = schemas.told(report, self._reads)
        data = documents.sign(told, self.agent.device.identity.sign)
        return await self._publish(
            topics.report(self._fleet, self._name), data, retain=True
        )

    async def send_telemetry(self, leaf: str, payload: bytes) -> bool:
        """Publish figures; return whether they need not be kept for later.

        A broker that refuses them is of an older hub, and will not want them later.
        """
        if self._broker is None:
            return False
        topic = messages.topic(self._fleet, self._name, leaf)
        return await self._broker.publish(topic, payload) is not Delivery.OFFLINE

    async def greet(self) -> None:
        """Say that we are here, and what happened while nobody listened."""
        await self._publish(self._status, _state("online"), retain=True)
        await self.send_events()

    async def send_events(self) -> None:
        """Send what the hub was not told yet, oldest first, as it reads it."""
        journal = self.agent.journal
        topic = topics.event(self._fleet, self._name)
        for event in journal.unsent()[:EVENTS_AT_ONCE]:
            if self._reads_parts is None:
                return
            now = self.agent.device.clock()
            told = outgoing(event, now, with_parts=self._reads_parts)
            if not await self._publish(topic, parts.encode(told), retain=False):
                return
            journal.mark_sent(event.seq)

    async def hand_in(self) -> None:
        """Give the hub what it asked for; a message that got lost is asked for anew."""
        streams, self._asked = self._asked, ()
        store, heads = self.agent.device.store, self.agent.ledger.heads
        topic = topics.documents(self._fleet, self._name)
        for bundle in recovery.bundles(streams, heads, store.envelopes):
            if not await self._publish(topic, bundle, retain=False):
                self._asked = streams
                return
        if streams:
            text = f"handed in what it lost of {len(streams)} streams"
            self.agent.tell("recovery", "hub", text)

    async def pass_on(self, topic: str, datagram: bytes) -> bool:
        """Publish a mesh datagram: once, and kept for nobody."""
        if self._broker is None or not self._broker.is_connected:
            return False
        return bool(await self._broker.publish(topic, datagram, qos=0))

    async def answer(self, frame: bytes) -> bool:
        """Publish a part of a call with an operator."""
        topic = topics.answer(self._fleet, self._name)
        return await self._publish(topic, frame, retain=False)

    async def leave(self) -> None:
        """Say goodbye, so that dashboards need not wait for the last will."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_WITHIN):
                await self._publish(self._status, _state("offline"), retain=True)

    def _take(self, event: Connected | Disconnected | Message) -> None:
        match event:
            case Connected():
                self.state = "connected"
                if self._way is not None:
                    self.state += f", passed on by a neighbour at {self._way[0]}"
                self._since = asyncio.get_running_loop().time()
                self.refused.clear()
                self.fresh.set()
                is_passed_on = self._way is not None
                self.on_state(is_connected=True, is_passed_on=is_passed_on)
            case Disconnected():
                self.state = event.reason
                self._since = asyncio.get_running_loop().time()
                self._reads = replace(self._reads, schema=schemas.FIRST)
                self._settle_events(reads_parts=None)
                self.told.set()  # whoever asks this device should hear of it
                self.on_state(is_connected=False, is_passed_on=False)
                if event.is_refusal:
                    self.refused.set()
            case Message():
                self._hear(event)

    def _hear(self, message: Message) -> None:
        if "/mesh/" in message.topic:
            self.on_mesh(message.payload)
        elif message.topic == topics.call(self._fleet, self._name):
            self.on_call(message.payload)
        elif message.topic == topics.soon(self._fleet):
            self.on_work()
        elif message.topic == topics.wanted(self._fleet, self._name):
            self._asked = recovery.asked(message.payload)
            self.behind = max(self.behind, recovery.behind(message.payload))
            if recovery.has_notice(message.payload):
                self._take_notice(message.payload)
            self.told.set()
        elif message.topic == topics.reads(self._fleet):
            self._take_notice(message.payload)
        else:
            self._expect_notice()
            if message.topic in self._work:
                self.on_work()
            self.learn(message.payload)
            if message.topic == topics.beacon(self._fleet) and not message.retain:
                self._compare_clocks()

    def _take_notice(self, payload: bytes) -> None:
        before, self._reads = self._reads, schemas.noticed(payload)
        if before != self._reads:
            self.told.set()  # the last report said too much, or not all
        self._settle_events(reads_parts=self._reads.hub > schemas.FIRST)

    def _expect_notice(self) -> None:
        """Give a hub that was heard its time to say what it reads."""
        if self._reads_parts is None and self._notice_due is None:
            self._notice_due = asyncio.get_running_loop().call_later(
                self.notice_within, lambda: self._settle_events(reads_parts=False)
            )

    def _settle_events(self, *, reads_parts: bool | None) -> None:
        """Remember how events are told from now on, and let go those that waited."""
        if self._notice_due is not None:
            self._notice_due.cancel()
        if self._reads_parts is None and self.agent.journal.unsent():
            self.told.set()
        self._reads_parts, self._notice_due = reads_parts, None

    def _compare_clocks(self) -> None:
        beacon = self.agent.ledger.beacon
        if beacon is not None:
            self.clock_offset = beacon.at - self.agent.device.clock()

    def learn(self, bundle: bytes) -> None:
        """Take in documents, whoever brought them."""
        newest = self.agent.journal.newest
        is_news = self.agent.receive(bundle)
        if is_news:
            self.bell.look()
            self.bell.site.set()
        if is_news or self.agent.journal.newest > newest:
            self.told.set()  # a refusal is worth telling as well

    async def _publish(self, topic: str, payload: bytes, *, retain: bool) -> bool:
        if self._broker is None or not self._broker.is_connected:
            return False
        return bool(await self._broker.publish(topic, payload, retain=retain))

    @property
    def _fleet(self) -> FleetName:
        return FleetName(self.agent.ledger.fleet)

    @property
    def _name(self) -> NodeName:
        return NodeName(self.agent.device.name)

    @property
    def _work(self) -> tuple[str, str]:
        """Return the topics of what runs here; either may come first."""
        fleet, name = self._fleet, self._name
        return topics.plan(fleet, name), topics.desired(fleet, name)

    @property
    def _status(self) -> str:
        return topics.status(self._fleet, self._name)


def _state(word: State) -> bytes:
    return msgspec.json.encode(NodeStatus(state=word))
