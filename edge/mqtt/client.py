"""An asyncio MQTT client for daemons, which reconnects automatically.

`MqttClient` is an async iterator of events (`Connected`, `MqttMessage`,
`Disconnected`), so a daemon can be a single loop. It guarantees:

* Nothing blocks the event loop or wakes it needlessly (`edge.mqtt.connection`).
* All queues are bounded. Outgoing: `publish` waits for the broker's acknowledgement and
  buffers nothing while offline; the caller's outbox does that. Incoming: the broker may
  have ``queue_max`` unacknowledged messages (MQTT 5 receive maximum), and one is
  acknowledged when the consumer asks for the next.
* A lost connection is reopened after a jittered back-off, with all subscriptions.
* It raises only Tutti's errors; a hostile broker causes at worst `Disconnected`.

Messages may arrive twice (QoS 1, overlapping subscriptions), so handlers must be
idempotent.
"""

import asyncio
import math
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Self

from edge.errors import EdgeError, ProxyError, TrustError
from edge.mqtt import dial
from edge.mqtt.connection import (
    CLOSED_BY_CLIENT,
    LastWill,
    MqttConnection,
    MqttSettings,
    ReceivedPacket,
)
from edge.mqtt.dial import DialTarget
from edge.mqtt.events import Connected, Disconnected, MqttEvent, MqttMessage, PublishResult
from edge.util.async_events import wait_for_event

__all__ = [
    "Connected",
    "Disconnected",
    "LastWill",
    "MqttClient",
    "MqttEvent",
    "MqttMessage",
    "MqttSettings",
    "PublishResult",
]

QUEUED_EVENTS_MAX = 64  # connection events queued for a slow consumer
# Mosquitto 2.0 exceeds the receive maximum by one each time the client publishes, so
# the count does not prove abuse; the byte count (see `_receive`) is the hard limit.
QUEUED_MESSAGES_MAX = 1024

type PreConnectCheck = Callable[[], Awaitable[None]]
"""A function called before each connection attempt; if it raises, the client stops."""
_Delivered = tuple[MqttConnection, ReceivedPacket]


class MqttClient:
    """A client of one MQTT broker, which stays connected while the context is open.

    ``counters`` has ``connected``, ``failed`` (attempts), ``refused`` (publishes),
    ``refused-subscription``, ``overflow`` (messages beyond ``queue_max``) and
    ``forgotten`` (dropped connection events).
    """

    def __init__(
        self, settings: MqttSettings, *, rng: Random, check: PreConnectCheck | None = None
    ) -> None:
        self._check = check
        self.counters: Counter[str] = Counter()
        self._settings = settings
        self._rng = rng
        self._topics: dict[str, int] = {}  # topic → requested QoS
        self._events: asyncio.Queue[Connected | Disconnected | _Delivered | None]
        self._events = asyncio.Queue()
        self._queued = self._queued_bytes = 0  # messages in the event queue
        self._unacknowledged: _Delivered | None = None
        self._last_failure = ""  # reported once, not on every retry
        self._drained = asyncio.Event()
        self._drained.set()
        self._awake = asyncio.Event()
        self._connection: MqttConnection | None = None
        self._connected_at = math.inf  # by the loop's clock
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        # Owned here and awaited in __aexit__; a TaskGroup would wrap the exceptions
        # of the caller's block into groups.
        self._task = asyncio.create_task(self._run())  # noqa: TID251
        self._task.add_done_callback(lambda _: self._events.put_nowait(None))
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._connection is not None:
            await self._connection.disconnect()
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> MqttEvent:
        """Acknowledge the previously returned message, and return the next event."""
        if self._unacknowledged is not None:
            connection, received = self._unacknowledged
            self._unacknowledged = None
            connection.acknowledge(received)
        event = await self._events.get()
        if event is None:
            raise self._end_iteration()
        if not isinstance(event, tuple):
            return event
        self._queued -= 1
        event[0].waiting_messages = self._queued
        self._queued_bytes -= len(event[1].message.payload)
        if not self._queued:
            self._drained.set()
        self._unacknowledged = event
        return event[1].message

    @property
    def is_connected(self) -> bool:
        """Return whether the client is currently connected to the broker."""
        return self._connection is not None

    @property
    def local_address(self) -> str:
        """Return the local IP address of the connection, or "" while offline."""
        return self._connection.local_address if self._connection else ""

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        """Publish a message and return the outcome; nothing is queued for later.

        QoS 1 waits for the broker's acknowledgement; with ``in_flight`` unacknowledged
        messages, the next caller waits. Raises `WireError` for an invalid topic or QoS.
        """
        if self._connection is None:
            return PublishResult.OFFLINE
        delivery = await self._connection.publish(topic, payload, qos, retain=retain)
        if delivery is PublishResult.REFUSED:
            self.counters["refused"] += 1
        return delivery

    async def subscribe(self, *topics: str, qos: int = 1) -> None:
        """Subscribe now, if connected, and after every reconnect.

        Returns once the broker has acknowledged, or at once while offline. With QoS 0
        the broker queues nothing while the client is offline, and messages may be
        dropped.
        """
        fresh = {topic: qos for topic in topics if topic not in self._topics}
        self._topics |= fresh
        if self._connection is not None:
            await self._subscribe(self._connection, fresh)

    async def request_retained_messages(self) -> None:
        """Repeat all subscriptions, so that the broker sends their retained messages again."""
        if self._connection is not None:
            await self._subscribe(self._connection, self._topics)

    async def replace_subscription(self, topic: str, previous: str, qos: int = 1) -> PublishResult:
        """Subscribe on the current connection only, and return the broker's answer.

        ``previous`` is the topic filter that a resumed session may still have, or "". It is
        removed, because a broker delivers a message once for each filter that matches.
        """
        connection = self._connection
        if connection is None:
            return PublishResult.OFFLINE
        result = await connection.subscribe([topic], qos)
        if result and previous not in {"", topic} and connection.session_present:
            return await connection.unsubscribe(previous)
        return result

    async def reload(self, settings: MqttSettings) -> None:
        """Reconnect with new settings, for example after a certificate renewal.

        The broker publishes the last will, as at the end of every connection.
        """
        self._settings = settings
        self._awake.set()
        if self._connection is not None:
            await self._connection.disconnect()

    def cancel_will(self) -> None:
        """Keep the broker from publishing the last will when this client ends the connection."""
        if self._connection is not None:
            self._connection.cancel_will()

    def defer_reload(self, settings: MqttSettings) -> None:
        """Use new settings from the next connection on."""
        self._settings = settings

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        pause = self._settings.retry_first
        while True:
            # Reconnect only once the previous connection's messages are consumed.
            await self._drained.wait()
            self._connected_at = math.inf
            if self._check is not None:
                await self._check()
            end = await self._session()
            if end.reason != self._last_failure:
                self._emit(end)
            self._last_failure = end.reason
            # Only a connection that lasted resets the back-off, not a slow failure.
            if loop.time() - self._connected_at > self._settings.retry_last:
                pause = self._settings.retry_first
            await self._sleep(pause * self._rng.uniform(0.5, 1.0))
            settings = self._settings
            pause_max = settings.retry_refused if end.is_refusal else settings.retry_last
            pause = min(pause * 2, pause_max)

    async def open_socket(self, targets: Sequence[DialTarget]) -> socket.socket:
        """Return a new socket to the broker, through the first target that works."""
        settings = self._settings
        return await dial.open_first(
            settings.host,
            targets,
            tls=settings.tls,
            check_certificate=settings.check_certificate,
            within=settings.response_timeout,
        )

    async def _session(self) -> Disconnected:
        """Connect, wait until the connection ends, and return the reason."""
        settings = self._settings
        addresses = settings.addresses or ((settings.host, settings.port),)
        targets = [DialTarget(host, port, proxy=settings.proxy) for host, port in addresses]
        if settings.through:
            targets = [DialTarget(*settings.through)]
        try:
            opened = await self.open_socket(targets)
        except EdgeError as error:
            self.counters["failed"] += 1
            is_refusal = isinstance(error, TrustError)
            return Disconnected(
                reason=str(error),
                is_refusal=is_refusal,
                is_unreachable=not is_refusal,
                proxy_error=error if isinstance(error, ProxyError) else None,
            )
        connection = MqttConnection(settings, opened, self._receive)
        try:
            return await self._serve(connection, settings)
        finally:
            self._connection = None
            connection.close_and_wake_waiters(CLOSED_BY_CLIENT)

    async def _serve(self, connection: MqttConnection, settings: MqttSettings) -> Disconnected:
        if await connection.connect() is None:
            self.counters["failed"] += 1
        elif settings is self._settings:
            self._mark_connected(connection)
            await self._subscribe(connection, self._topics)
            await asyncio.wait({connection.ended})
        else:  # reloaded meanwhile: this connection uses the old certificate
            await connection.disconnect()
        return connection.ended.result()

    def _mark_connected(self, connection: MqttConnection) -> None:
        """Emit `Connected` once per connection, before its first message."""
        if self._connection is not connection:
            self.counters["connected"] += 1
            self._connection = connection
            self._connected_at = asyncio.get_running_loop().time()
            self._last_failure = ""
            self._emit(Connected(session_present=connection.session_present))

    async def _subscribe(self, connection: MqttConnection, topics: dict[str, int]) -> None:
        before = connection.refused_subscriptions
        for qos in sorted(set(topics.values()), reverse=True):
            await connection.subscribe([t for t in topics if topics[t] == qos], qos)
        if refused := connection.refused_subscriptions - before:
            self.counters["refused-subscription"] += refused

    async def _sleep(self, pause: float) -> None:
        await wait_for_event(self._awake, pause)
        self._awake.clear()

    def _emit(self, event: Connected | Disconnected) -> None:
        if self._events.qsize() - self._queued < QUEUED_EVENTS_MAX:
            self._events.put_nowait(event)
        else:
            self.counters["forgotten"] += 1

    def _receive(self, connection: MqttConnection, received: ReceivedPacket) -> bool:
        """Queue a message; return False if the broker exceeds its receive quota."""
        self._mark_connected(connection)
        settings = self._settings
        size = len(received.message.payload)
        full = self._queued_bytes + size > settings.packet_max * settings.queue_max
        if full or self._queued >= (QUEUED_MESSAGES_MAX if received.qos else settings.queue_max):
            self.counters["overflow"] += 1
            return received.qos == 0
        self._queued += 1
        connection.waiting_messages = self._queued
        self._queued_bytes += size
        self._drained.clear()
        self._events.put_nowait((connection, received))
        return True

    def _end_iteration(self) -> StopAsyncIteration:
        self._events.put_nowait(None)  # for later calls
        if self._task is not None and not self._task.cancelled():
            self._task.result()  # re-raise a bug rather than end silently
        return StopAsyncIteration()
