"""TCP forwarding from the hub's old machine to its new one."""

import asyncio
import socket

import pytest

from edge.errors import ConfigError
from hub.api.connections import forwarding
from hub.settings import HostPort

OLD_HOST, NEW_HOST = "127.0.0.1", "127.0.0.2"
TIMEOUT = 60.0


async def echo_upper(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Read the whole request, then reply with it in upper case."""
    writer.write((await reader.read()).upper())
    writer.close()


async def test_forwards_both_directions_to_the_same_port_of_the_new_host() -> None:
    stop = asyncio.Event()
    async with asyncio.timeout(TIMEOUT):
        new = await asyncio.start_server(echo_upper, NEW_HOST, 0)
        port = new.sockets[0].getsockname()[1]
        address = HostPort(host=OLD_HOST, port=port)
        task = asyncio.create_task(forwarding.forward_ports([address], NEW_HOST, stop))
        reader, writer = await connect(port)
        writer.write(b"hello")
        writer.write_eof()
        assert await reader.read() == b"HELLO"
        writer.close()
        new.close()
        stop.set()
        await task


async def connect(port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect as soon as the forwarder listens."""
    while True:
        try:
            return await asyncio.open_connection(OLD_HOST, port)
        except ConnectionRefusedError:
            await asyncio.sleep(0.01)


async def test_closes_the_connection_if_the_new_host_is_down() -> None:
    """The device retries by itself."""
    with socket.create_server((NEW_HOST, 0)) as free:
        port = free.getsockname()[1]
    stop = asyncio.Event()
    async with asyncio.timeout(TIMEOUT):
        address = HostPort(host=OLD_HOST, port=port)
        task = asyncio.create_task(forwarding.forward_ports([address], NEW_HOST, stop))
        reader, writer = await connect(port)
        assert await reader.read() == b""
        writer.close()
        stop.set()
        await task


async def test_reports_a_port_that_is_in_use() -> None:
    with socket.create_server((OLD_HOST, 0)) as taken:
        address = HostPort(host=OLD_HOST, port=taken.getsockname()[1])
        with pytest.raises(ConfigError, match="stop the hub on this machine first"):
            await forwarding.forward_ports([address], NEW_HOST, asyncio.Event())
