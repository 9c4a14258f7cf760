"""Short-lived MQTT test clients for the broker checks. Their names never clash with devices."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from msgspec import Struct, field

from edge.errors import Unreachable
from edge.mqtt import dial
from edge.mqtt.connection import MqttConnection, MqttSettings, ReceivedPacket
from edge.mqtt.dial import DialTarget

RECEIVE_TIMEOUT = 5.0  # seconds to wait for an expected message
FORBIDDEN_MESSAGE_WAIT = 0.3
"""Seconds to keep waiting for a test message that the broker should have blocked.

The wait starts after a later, permitted message has arrived.
"""


class ProbeInbox(Struct):
    """Records which expected MQTT test payloads arrived, and ignores all others."""

    expected: set[bytes] = field(default_factory=set)
    received: set[bytes] = field(default_factory=set)
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def put(self, payload: bytes) -> None:
        """Record a received payload."""
        if payload in self.expected and payload not in self.received:
            self.received.add(payload)
            self.changed.set()

    async def count(self, *payloads: bytes, within: float = RECEIVE_TIMEOUT) -> int:
        """Return how many payloads arrived, waiting ``within`` seconds for each."""
        with suppress(TimeoutError):
            for payload in payloads:
                while payload not in self.received:
                    self.changed.clear()
                    async with asyncio.timeout(within):
                        await self.changed.wait()
        return len(self.received.intersection(payloads))


class ProbeClient(Struct, frozen=True):
    """An MQTT connection that never reconnects, and the messages it received."""

    connection: MqttConnection
    inbox: ProbeInbox

    async def publish(self, topic: str, payload: bytes) -> None:
        """Publish a message without retaining it."""
        await self.connection.publish(topic, payload, 1, retain=False)

    async def wait_closed(self, within: float = RECEIVE_TIMEOUT) -> bool:
        """Return whether the broker closes the connection in time."""
        await asyncio.wait({self.connection.ended}, timeout=within)
        return self.connection.ended.done()


@asynccontextmanager
async def connect_probe(
    settings: MqttSettings, expected: set[bytes], *topics: str
) -> AsyncIterator[ProbeClient]:
    """Connect a test client and subscribe; raise `Unreachable` or `TrustError`."""
    inbox = ProbeInbox(expected)
    loop = asyncio.get_running_loop()

    def receive(connection: MqttConnection, received: ReceivedPacket) -> bool:
        inbox.put(received.message.payload)
        loop.call_soon(connection.acknowledge, received)
        return True

    route = DialTarget(*(settings.through or (settings.host, settings.port)))
    stream = await dial.open_socket(
        settings.host,
        route,
        tls=settings.tls,
        check_certificate=settings.check_certificate,
        within=RECEIVE_TIMEOUT,
    )
    connection = MqttConnection(settings, stream, receive)
    try:
        if await connection.connect() is None:
            raise Unreachable(connection.ended.result().reason)
        await connection.subscribe(list(topics))
        yield ProbeClient(connection, inbox)
        await connection.disconnect()
    finally:
        connection.close_and_wake_waiters("closed by the hub")
