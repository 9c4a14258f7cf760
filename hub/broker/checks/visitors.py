"""Short-lived MQTT clients for the broker checks, with names no device can have."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from msgspec import Struct, field

from edge.errors import Unreachable
from edge.mqtt import dial
from edge.mqtt.connection import Connection, Received, Settings
from edge.mqtt.dial import Way

PATIENCE = 5.0  # seconds to wait for an expected message
GRACE = 0.3
"""Seconds to wait for a message that must not arrive, once a later one has arrived."""


class Inbox(Struct):
    """Records which expected payloads arrived, and ignores all others."""

    expected: set[bytes] = field(default_factory=set)
    came: set[bytes] = field(default_factory=set)
    news: asyncio.Event = field(default_factory=asyncio.Event)

    def put(self, payload: bytes) -> None:
        """Record a received payload."""
        if payload in self.expected and payload not in self.came:
            self.came.add(payload)
            self.news.set()

    async def count(self, *payloads: bytes, within: float = PATIENCE) -> int:
        """Return how many payloads arrived, waiting ``within`` seconds for each."""
        with suppress(TimeoutError):
            for payload in payloads:
                while payload not in self.came:
                    self.news.clear()
                    await asyncio.wait_for(self.news.wait(), within)
        return len(self.came.intersection(payloads))


class Visitor(Struct, frozen=True):
    """An MQTT connection that never reconnects, and the messages it received."""

    connection: Connection
    inbox: Inbox

    async def say(self, topic: str, payload: bytes) -> None:
        """Publish a message without retaining it."""
        await self.connection.publish(topic, payload, 1, retain=False)

    async def is_ended(self, within: float = PATIENCE) -> bool:
        """Return whether the broker closes the connection in time."""
        await asyncio.wait({self.connection.ended}, timeout=within)
        return self.connection.ended.done()


@asynccontextmanager
async def visit(
    settings: Settings, expected: set[bytes], *topics: str
) -> AsyncIterator[Visitor]:
    """Connect and subscribe to ``topics``; raise `Unreachable` or `TrustError`."""
    inbox, loop = Inbox(expected), asyncio.get_running_loop()

    def receive(connection: Connection, received: Received) -> bool:
        inbox.put(received.message.payload)
        loop.call_soon(connection.acknowledge, received)
        return True

    route = Way(*(settings.through or (settings.host, settings.port)))
    stream = await dial.open_socket(
        settings.host, route, tls=settings.tls, judge=settings.judge, within=PATIENCE
    )
    connection = Connection(settings, stream, receive)
    try:
        if await connection.greet() is None:
            raise Unreachable(connection.ended.result().reason)
        await connection.subscribe(list(topics))
        yield Visitor(connection, inbox)
        await connection.leave(with_will=False)
    finally:
        connection.end("cannot stay connected: closed by the hub")
