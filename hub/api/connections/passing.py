"""Hands connections on to the hub's new machine, while devices know the old address.

Bytes go through as they are: TLS is between the device and the new machine, whose
certificate holds for the old address as well. Nothing is read here, and nothing kept.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress

from edge.errors import ConfigError
from hub.settings import EVERYWHERE, Place

CONNECT_WITHIN = 10.0  # seconds
PIECE = 64 * 1024  # bytes
Line = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def run(places: Sequence[Place], target: str, ends: asyncio.Event) -> None:
    """Serve until ``ends`` is set; raise `ConfigError` where a port is taken."""
    async with AsyncExitStack() as open_ones:
        for place in places:
            server = await _serve(place, target)
            open_ones.callback(server.close)
        await ends.wait()


async def _serve(place: Place, target: str) -> asyncio.Server:
    async def pass_on(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            async with asyncio.timeout(CONNECT_WITHIN):
                there = await asyncio.open_connection(target, place.port)
        except (OSError, TimeoutError):
            writer.close()  # the device tries again
            return
        await join((reader, writer), there)

    host = None if place.host in EVERYWHERE else place.host
    try:
        return await asyncio.start_server(pass_on, host, place.port)
    except OSError as error:
        problem = f"cannot listen on port {place.port}: {error.strerror}"
        raise ConfigError(f"{problem}; stop the hub on this machine first") from error


async def join(caller: Line, called: Line) -> None:
    """Copy both ways until who was called is done: a caller may never say so."""
    try:
        async with asyncio.TaskGroup() as group:
            asking = group.create_task(_copy(caller[0], called[1]))
            await _copy(called[0], caller[1])
            asking.cancel()
    finally:
        caller[1].close()
        called[1].close()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while piece := await reader.read(PIECE):
            writer.write(piece)
            await writer.drain()
    with suppress(OSError):
        if writer.can_write_eof():
            writer.write_eof()
