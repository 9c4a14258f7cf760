"""The HTTPS server on loopback: timeouts, connection limits and the PROXY protocol."""

import asyncio
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from edge import tls
from hub.api import server
from hub.fleet.rate_limits import ConnectionLimits
from hub.keys import identity
from tests.support import offline_hub

TIMEOUT = 60.0  # seconds to wait for I/O on a busy machine
HEADER_TIMEOUT = 1.0  # seconds; a handshake has to fit in
GET = b"GET /%s HTTP/1.1\r\nHost: hub\r\n\r\n"
FOLLOWER = "127.0.0.77"
OK_LINE = b"HTTP/1.1 200 OK"

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Hub:
    """A test application whose response to ``/later`` waits for ``may_respond``."""

    def __init__(self) -> None:
        self.port = 0
        self.caller = ""
        self.requested = asyncio.Event()
        self.may_respond = asyncio.Event()
        self.counters: Counter[str] = Counter()
        self._writers: list[asyncio.StreamWriter] = []

    async def application(self, scope: Any, _receive: Any, send: Any) -> None:
        self.caller = scope["client"][0]
        if scope["path"] == "/later":
            self.requested.set()
            await self.may_respond.wait()
        length = (b"content-length", b"0")
        await send({"type": "http.response.start", "status": 200, "headers": [length]})
        await send({"type": "http.response.body"})

    async def connect(self, address: str = "127.0.0.1", *, is_plain: bool = False) -> Stream:
        """Open a connection that comes from ``address``."""
        context: ssl.SSLContext | None = None if is_plain else tls.unverified_context()
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", self.port, ssl=context, local_addr=(address, 0)
            )
        self._writers.append(writer)
        return reader, writer

    async def close(self) -> None:
        """Close all connections that are still open."""
        for writer in self._writers:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()


@asynccontextmanager
async def serving(folder: Path, **options: Any) -> AsyncIterator[Hub]:
    """Run the HTTPS server with the test application."""
    context = identity.server_tls_context(offline_hub.init_hub(folder))
    hub, listening = Hub(), server.bind("127.0.0.1", 0)
    hub.port = listening.getsockname()[1]
    limits = ConnectionLimits(**options)
    async with server.serve_https(
        hub.application, listening, context, hub.counters, limits, is_hub=FOLLOWER.__eq__
    ):
        yield hub
        await hub.close()


async def read_until_closed(stream: Stream) -> bytes:
    """Return everything received until the server closes the connection."""
    try:
        async with asyncio.timeout(TIMEOUT):
            return await stream[0].read()
    except ConnectionError:
        return b""


async def status_line(stream: Stream, path: bytes = b"") -> bytes:
    """Send a request, read the response head and return its status line."""
    reader, writer = stream
    writer.write(GET % path)
    async with asyncio.timeout(TIMEOUT):
        return (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")[0]


async def test_closes_connections_that_send_no_request(tmp_path: Path) -> None:
    """Before and after the TLS handshake; thousands of them would lock operators out."""
    async with serving(tmp_path, header_timeout=HEADER_TIMEOUT) as hub:
        streams = []
        for is_plain in (True, False):
            for data in (b"", b"GET / HTTP/1.1\r\nHost: x\r\n"):
                streams.append(await hub.connect(is_plain=is_plain))
                streams[-1][1].write(data)
        for stream in streams:
            assert OK_LINE not in await read_until_closed(stream)


async def test_closes_connections_that_send_a_request_too_slowly(tmp_path: Path) -> None:
    async with serving(tmp_path, header_timeout=HEADER_TIMEOUT) as hub:
        fresh, used = await hub.connect(), await hub.connect()
        assert await status_line(used) == OK_LINE

        async def drip() -> None:
            while True:
                for _, writer in (fresh, used):
                    writer.write(b"G")
                await asyncio.sleep(0.1)

        async with asyncio.TaskGroup() as tasks:
            dripping = tasks.create_task(drip())
            await read_until_closed(fresh)
            await read_until_closed(used)
            dripping.cancel()


async def test_keeps_long_polls_and_idle_keepalive_connections(tmp_path: Path) -> None:
    async with serving(tmp_path, header_timeout=HEADER_TIMEOUT) as hub:
        idle, polling = await hub.connect(), await hub.connect()
        assert await status_line(idle) == OK_LINE
        async with asyncio.TaskGroup() as tasks:
            polled = tasks.create_task(status_line(polling, b"later"))
            await hub.requested.wait()
            await read_until_closed(await hub.connect())  # opened last, and already timed out
            assert await status_line(idle) == OK_LINE
            hub.may_respond.set()
        assert polled.result() == OK_LINE


async def test_limits_connections_per_address(tmp_path: Path) -> None:
    async with serving(tmp_path, address_max=3, requests_max=5) as hub:
        mine = [await hub.connect() for _ in range(3)]
        with pytest.raises(OSError):  # noqa: PT011 - either a reset or an early close
            await hub.connect()
        assert hub.counters == {"connection: too-many": 1}
        other = await hub.connect("127.0.0.2")
        assert await status_line(other) == OK_LINE
        mine[0][1].close()
        async with asyncio.timeout(TIMEOUT):
            while True:
                try:
                    again = await hub.connect()
                    break
                except OSError:
                    await asyncio.sleep(0.05)
        assert await status_line(again) == OK_LINE


async def test_accepts_a_proxy_header_only_from_another_hub(tmp_path: Path) -> None:
    """Any other client could use it to evade the rate limit."""
    line = b"PROXY TCP4 192.0.2.7 127.0.0.1 1 2\r\n"
    async with serving(tmp_path) as hub, asyncio.timeout(TIMEOUT):
        reader, writer = await hub.connect(is_plain=True)
        writer.write(line)
        assert await reader.read(1) != b"+"
        for data, caller in ((line, "192.0.2.7"), (b"", FOLLOWER)):
            reader, writer = await hub.connect(FOLLOWER, is_plain=True)
            writer.write(data)
            assert not data or await reader.read(1) == b"+"
            await writer.start_tls(tls.unverified_context())
            writer.write(GET % b"")
            assert (await reader.readline()).startswith(OK_LINE)
            assert hub.caller == caller
