"""Who comes in: TLS connections for a server, only so many from one address.

asyncio's own servers give a handshake a minute, and hear of an address only afterwards.
Whoever is one too many is cut off without a word: a device takes that for a hub out of
reach and tries again, while a refusal would end its attempt to join.
"""

import asyncio
import asyncio.sslproto
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Coroutine
from functools import partial

from edge.mqtt import dial
from hub.api.connections import proxy
from hub.fleet import rates
from hub.fleet.rates import Crowd, Shares

READ_MAX = 32 * 1024
"""Bytes asyncio reads from a connection at once: two records of TLS."""
AGAIN_AFTER = 1.0
"""Seconds until the next try when this process has no file left for a connection."""

Welcome = Callable[[asyncio.Event, str], asyncio.Protocol]
"""Makes the protocol for a caller's address; it sets the event when that is gone."""
Receive = Callable[[socket.socket, str], Coroutine[None, None, None]]
IsHub = Callable[[str], bool]
"""Says whether an address may hand on the connections of others."""


class Entrance:
    """Accepts connections, and knows them until they end."""

    def __init__(
        self,
        context: ssl.SSLContext,
        crowd: Crowd,
        counters: Counter[str],
        is_hub: IsHub | None,
    ) -> None:
        """``counters`` learn how many were one too many."""
        self._context = context
        self._is_hub = is_hub
        self._shares = Shares(all_max=crowd.open_max, each_max=crowd.address_max)
        self._within = crowd.silent_for
        self._counters = counters

    async def run(self, listening: socket.socket, welcome: Welcome) -> None:
        """Let in whoever may until cancelled, and stop listening then.

        Connections that are open stay so: the server ends them, with an answer.
        """
        # Each connection holds as much from its first moment; asyncio's 256 KiB would
        # be a gigabyte for 4,000 silent ones, and nothing else sets it.
        asyncio.sslproto.SSLProtocol.max_size = READ_MAX
        with listening:
            async with asyncio.TaskGroup() as tasks:
                await accept(listening, tasks, partial(self._receive, welcome))

    async def _receive(
        self, welcome: Welcome, opened: socket.socket, address: str
    ) -> None:
        try:
            if self._is_hub is not None and self._is_hub(address):
                async with asyncio.timeout(self._within):
                    address = await _handed_on(opened) or address
        except (OSError, ValueError):
            opened.close()
            return
        with self._shares.hold(rates.sender(address)) as place:
            if not place.grow(1):
                self._counters["connection: too-many"] += 1
                opened.close()
                return
            gone = asyncio.Event()
            try:
                await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: welcome(gone, address),
                    opened,
                    ssl=self._context,
                    ssl_handshake_timeout=self._within,
                )
            except OSError:  # no TLS, too slow, or gone: a scanner, a health check
                return
            await gone.wait()


async def accept(
    listening: socket.socket, tasks: asyncio.TaskGroup, receive: Receive
) -> None:
    """Give each connection a task, until cancelled; none is lost by that."""
    listening.settimeout(0)  # never block: asyncio waits
    while True:
        await dial.readable(listening)  # so a flood does not keep the loop to itself
        try:
            opened, address = listening.accept()
        except (BlockingIOError, ConnectionError):
            continue
        except OSError:
            await asyncio.sleep(AGAIN_AFTER)
            continue
        opened.settimeout(0)
        tasks.create_task(receive(opened, address[0]))


async def _handed_on(opened: socket.socket) -> str:
    """Return whose connection another hub says it is, "" for that machine's own."""
    loop, said = asyncio.get_running_loop(), b""
    await dial.readable(opened)
    if opened.recv(1, socket.MSG_PEEK) != proxy.BEGIN[:1]:
        return ""
    while not said.endswith(proxy.END) and (
        more := await loop.sock_recv(opened, proxy.LINE_MAX - len(said))
    ):
        said += more
    address = proxy.caller(said)
    await loop.sock_sendall(opened, proxy.TAKEN)
    return address
