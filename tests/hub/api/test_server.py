"""The server on the loopback: who says nothing goes, who waits for an answer stays."""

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
from tests.support import desks

PATIENCE = 60.0  # seconds for anything real to happen on a busy machine
SILENT_FOR = 1.0  # seconds; a handshake has to fit in
GET = b"GET /%s HTTP/1.1\r\nHost: hub\r\n\r\n"
FOLLOWER = "127.0.0.77"
ANSWER = b"HTTP/1.1 200 OK"

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Hub:
    """A server whose answer to ``/later`` waits for `now`."""

    def __init__(self) -> None:
        self.port = 0
        self.caller = ""
        self.asked = asyncio.Event()
        self.now = asyncio.Event()
        self.counters: Counter[str] = Counter()
        self._writers: list[asyncio.StreamWriter] = []

    async def application(self, scope: Any, _receive: Any, send: Any) -> None:
        self.caller = scope["client"][0]
        if scope["path"] == "/later":
            self.asked.set()
            await self.now.wait()
        length = (b"content-length", b"0")
        await send({"type": "http.response.start", "status": 200, "headers": [length]})
        await send({"type": "http.response.body"})

    async def connect(self, address: str = "127.0.0.1", *, is_plain: bool = False) -> Stream:
        """Open a connection that comes from ``address``."""
        context: ssl.SSLContext | None = None if is_plain else tls.unverified_context()
        async with asyncio.timeout(PATIENCE):
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", self.port, ssl=context, local_addr=(address, 0)
            )
        self._writers.append(writer)
        return reader, writer

    async def close(self) -> None:
        """Close whatever connection is still open."""
        for writer in self._writers:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()


@asynccontextmanager
async def serving(folder: Path, **crowd: Any) -> AsyncIterator[Hub]:
    """A hub's web server without the hub."""
    context = identity.server_context(desks.make(folder))
    hub, listening = Hub(), server.bind("127.0.0.1", 0)
    hub.port = listening.getsockname()[1]
    limits = ConnectionLimits(**crowd)
    async with server.serving(
        hub.application, listening, context, hub.counters, limits, is_hub=FOLLOWER.__eq__
    ):
        yield hub
        await hub.close()


async def ended(stream: Stream) -> bytes:
    """What still comes until the server closes the connection."""
    try:
        async with asyncio.timeout(PATIENCE):
            return await stream[0].read()
    except ConnectionError:
        return b""


async def answer(stream: Stream, path: bytes = b"") -> bytes:
    """The first line of the answer to a request, and all of its head taken."""
    reader, writer = stream
    writer.write(GET % path)
    async with asyncio.timeout(PATIENCE):
        return (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")[0]


async def test_who_asks_nothing_is_not_kept(tmp_path: Path) -> None:
    """Neither before TLS nor behind it; a few thousand would keep operators out."""
    async with serving(tmp_path, header_timeout=SILENT_FOR) as hub:
        streams = []
        for is_plain in (True, False):
            for said in (b"", b"GET / HTTP/1.1\r\nHost: x\r\n"):
                streams.append(await hub.connect(is_plain=is_plain))
                streams[-1][1].write(said)
        for stream in streams:
            assert ANSWER not in await ended(stream)


async def test_a_request_that_drips_is_not_waited_for(tmp_path: Path) -> None:
    """A byte now and then is no request, on a new connection or a used one."""
    async with serving(tmp_path, header_timeout=SILENT_FOR) as hub:
        fresh, used = await hub.connect(), await hub.connect()
        assert await answer(used) == ANSWER

        async def drip() -> None:
            while True:
                for _, writer in (fresh, used):
                    writer.write(b"G")
                await asyncio.sleep(0.1)

        async with asyncio.TaskGroup() as tasks:
            dripping = tasks.create_task(drip())
            await ended(fresh)
            await ended(used)
            dripping.cancel()


async def test_who_waits_for_an_answer_or_rests_is_kept(tmp_path: Path) -> None:
    """Long polls, and edgectl between two commands: both outlast a silent one."""
    async with serving(tmp_path, header_timeout=SILENT_FOR) as hub:
        resting, polling = await hub.connect(), await hub.connect()
        assert await answer(resting) == ANSWER
        async with asyncio.TaskGroup() as tasks:
            polled = tasks.create_task(answer(polling, b"later"))
            await hub.asked.wait()
            await ended(await hub.connect())  # it came last, and its time is over
            assert await answer(resting) == ANSWER
            hub.now.set()
        assert polled.result() == ANSWER


async def test_one_address_leaves_room_for_others(tmp_path: Path) -> None:
    """Whatever it does with its connections; a closed one makes room."""
    async with serving(tmp_path, address_max=3, requests_max=5) as hub:
        mine = [await hub.connect() for _ in range(3)]
        with pytest.raises(OSError):  # noqa: PT011 - reset or ended, as it comes
            await hub.connect()
        assert hub.counters == {"connection: too-many": 1}
        other = await hub.connect("127.0.0.2")
        assert await answer(other) == ANSWER
        mine[0][1].close()
        async with asyncio.timeout(PATIENCE):
            while True:
                try:
                    again = await hub.connect()
                    break
                except OSError:
                    await asyncio.sleep(0.05)
        assert await answer(again) == ANSWER


async def test_only_another_hub_may_say_whose_connection_it_is(tmp_path: Path) -> None:
    """Anybody else would get a fresh rate limit with each line."""
    line = b"PROXY TCP4 192.0.2.7 127.0.0.1 1 2\r\n"
    async with serving(tmp_path) as hub, asyncio.timeout(PATIENCE):
        reader, writer = await hub.connect(is_plain=True)
        writer.write(line)
        assert await reader.read(1) != b"+"
        for said, caller in ((line, "192.0.2.7"), (b"", FOLLOWER)):
            reader, writer = await hub.connect(FOLLOWER, is_plain=True)
            writer.write(said)
            assert not said or await reader.read(1) == b"+"
            await writer.start_tls(tls.unverified_context())
            writer.write(GET % b"")
            assert (await reader.readline()).startswith(ANSWER)
            assert hub.caller == caller
