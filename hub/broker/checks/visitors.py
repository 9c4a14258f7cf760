"""Clients that visit the broker for one question, under names that no device has."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from msgspec import Struct, field

from edge.errors import Unreachable
from edge.mqtt import dial
from edge.mqtt.connection import Connection, Received, Settings
from edge.mqtt.dial import Way

PATIENCE = 5.0  # seconds for what should come
GRACE = 0.3
"""Seconds for what should not come, after something came that was sent behind it."""


class Inbox(Struct):
    """Which of the expected messages came; nothing else is kept."""

    expected: set[bytes] = field(default_factory=set)
    came: set[bytes] = field(default_factory=set)
    news: asyncio.Event = field(default_factory=asyncio.Event)

    def put(self, payload: bytes) -> None:
        """Take in a message."""
        if payload in self.expected and payload not in self.came:
            self.came.add(payload)
            self.news.set()

    async def count(self, *payloads: bytes, within: float = PATIENCE) -> int:
        """Return how many of these came, waiting ``within`` seconds for each."""
        with suppress(TimeoutError):
            for each in payloads:
                while each not in self.came:
                    self.news.clear()
                    await asyncio.wait_for(self.news.wait(), within)
        return len(self.came.intersection(payloads))


class Visitor(Struct, frozen=True):
    """One connection, which is never made again, and what it brought."""

    connection: Connection
    inbox: Inbox

    async def say(self, topic: str, payload: bytes) -> None:
        """Publish what is not retained."""
        await self.connection.publish(topic, payload, 1, retain=False)

    async def is_ended(self, within: float = PATIENCE) -> bool:
        """Return whether the broker closes the connection in time."""
        await asyncio.wait({self.connection.ended}, timeout=within)
        return self.connection.ended.done()


@asynccontextmanager
async def visit(
    settings: Settings, expected: set[bytes], *topics: str
) -> AsyncIterator[Visitor]:
    """Give a client that asked for ``topics``; raise `Unreachable` or `TrustError`."""
    inbox, loop = Inbox(expected), asyncio.get_running_loop()

    def receive(connection: Connection, received: Received) -> bool:
        inbox.put(received.message.payload)
        loop.call_soon(connection.acknowledge, received)
        return True

    way = Way(*(settings.through or (settings.host, settings.port)))
    opened = await dial.open_socket(
        settings.host, way, tls=settings.tls, judge=settings.judge, within=PATIENCE
    )
    connection = Connection(settings, opened, receive)
    try:
        if await connection.greet() is None:
            raise Unreachable(connection.ended.result().reason)
        await connection.subscribe(list(topics))
        yield Visitor(connection, inbox)
        await connection.leave(with_will=False)
    finally:
        connection.end("cannot stay connected: we left")
