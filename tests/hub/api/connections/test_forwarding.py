"""The old machine after a move: bytes go on to the new one and back."""

import asyncio
import socket

import pytest

from edge.errors import ConfigError
from hub.api.connections import forwarding
from hub.settings import HostPort

HERE, THERE = "127.0.0.1", "127.0.0.2"
PATIENCE = 60.0


async def shout(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer like a server that reads a whole question first."""
    writer.write((await reader.read()).upper())
    writer.close()


async def test_what_comes_is_handed_on_and_answered() -> None:
    """On the same port of another machine."""
    ends = asyncio.Event()
    async with asyncio.timeout(PATIENCE):
        new = await asyncio.start_server(shout, THERE, 0)
        port = new.sockets[0].getsockname()[1]
        place = HostPort(host=HERE, port=port)
        task = asyncio.create_task(forwarding.run([place], THERE, ends))
        reader, writer = await connected(port)
        writer.write(b"hello")
        writer.write_eof()
        assert await reader.read() == b"HELLO"
        writer.close()
        new.close()
        ends.set()
        await task


async def connected(port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A connection, as soon as somebody listens."""
    while True:
        try:
            return await asyncio.open_connection(HERE, port)
        except ConnectionRefusedError:
            await asyncio.sleep(0.01)


async def test_a_new_machine_that_is_away_ends_the_connection() -> None:
    """The device tries again by itself."""
    with socket.create_server((THERE, 0)) as free:
        port = free.getsockname()[1]
    ends = asyncio.Event()
    async with asyncio.timeout(PATIENCE):
        place = HostPort(host=HERE, port=port)
        task = asyncio.create_task(forwarding.run([place], THERE, ends))
        reader, writer = await connected(port)
        assert await reader.read() == b""
        writer.close()
        ends.set()
        await task


async def test_a_port_that_is_taken_is_named() -> None:
    """The hub runs still."""
    with socket.create_server((HERE, 0)) as taken:
        place = HostPort(host=HERE, port=taken.getsockname()[1])
        with pytest.raises(ConfigError, match="stop the hub on this machine first"):
            await forwarding.run([place], THERE, asyncio.Event())
