"""Streaming requests to Podman, for command output and archives.

Everything else uses `node.containers.podman_api`, which reads whole responses.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode, urlsplit

import msgspec

from edge.errors import RuntimeFailure, Unreachable, WireError
from edge.util.debug_log import debug
from node.containers import podman_api
from node.containers.podman_api import API_VERSION, HTTP_BAD_REQUEST, HTTP_NOT_FOUND
from node.device.http_messages import ClientExchange

CHUNK_SIZE = 16 * 1024
FRAME_HEADER_BYTES = 8
STDERR = b"\x02"
UPGRADE_HEADERS = frozendict({"Connection": "Upgrade", "Upgrade": "tcp"})
ERROR_BODY_MAX = 64 * 1024  # bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamingRequest:
    """An HTTP request to Podman; a PUT with ``body`` None streams an archive."""

    verb: str
    path: str
    query: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: object = None


class _ResetTolerantReader(asyncio.StreamReader):
    """Treats a connection reset as end of file, since a program may exit early."""

    def set_exception(self, exc: Exception) -> None:
        if isinstance(exc, ConnectionError):
            self.feed_eof()
        else:
            super().set_exception(exc)


class PodmanStream:
    """A connection to Podman whose response is read incrementally."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.exchange = ClientExchange()

    async def read_status(self, action: str) -> int:
        """Read the response headers and return the status code.

        Raises `RuntimeFailure` for an error status other than 404.
        """
        while not self.exchange.status:  # line by line: a command's output must stay in the reader
            await self._parse(self.reader.readline(), action)
        status = self.exchange.status
        if status >= HTTP_BAD_REQUEST and status != HTTP_NOT_FOUND:
            reply = podman_api.PodmanReply(status, await self._read_error_body(action))
            raise RuntimeFailure(f"cannot {action}: {podman_api.error_message(reply)}")
        return status

    async def read_body(self, action: str) -> bytes:
        """Return the next part of the response's body, or b"" at its end."""
        content = b""
        while not content and not self.exchange.is_complete:
            content = await self._parse(self.reader.read(podman_api.CHUNK_BYTES), action)
        return content

    async def _read_error_body(self, action: str) -> bytes:
        body = b""
        with suppress(Unreachable):
            while len(body) < ERROR_BODY_MAX and (content := await self.read_body(action)):
                body += content
        return body

    async def _parse(self, data: Awaitable[bytes], action: str) -> bytes:
        try:
            return self.exchange.feed(await data)
        except (OSError, WireError) as error:
            problem = "closed the connection" if self.reader.at_eof() else f"failed: {error}"
            raise Unreachable(f"cannot {action}: Podman {problem}") from error

    async def send(self, content: bytes) -> None:
        """Send a chunk of an archive; an empty chunk ends it."""
        self.writer.write(self.exchange.encode_body(content))
        await self.writer.drain()

    async def write_input(self, content: bytes) -> None:
        """Write to an upgraded connection.

        This bypasses the transport, which would discard unread output after a failed write.
        """
        if not self.writer.is_closing():
            with self.writer.get_extra_info("socket").dup() as duplicate:
                await asyncio.get_running_loop().sock_sendall(duplicate, content)

    def close(self) -> None:
        """Close the connection."""
        self.writer.close()


async def read_frames(
    reader: asyncio.StreamReader, size_max: int = CHUNK_SIZE
) -> AsyncIterator[tuple[bool, bytes]]:
    """Yield the output of a program without a terminal, and whether each part is from stderr."""
    with suppress(asyncio.IncompleteReadError):  # it ended
        while True:
            head = await reader.readexactly(FRAME_HEADER_BYTES)
            left = int.from_bytes(head[4:], "big")
            while left:
                content = await reader.read(min(left, size_max))
                if not content:
                    return
                left -= len(content)
                yield head[:1] == STDERR, content


async def send_request(podman: str, request: StreamingRequest) -> PodmanStream:
    """Send a request and return its connection; an archive body is sent later."""
    path = f"/v{API_VERSION}/libpod{quote(request.path)}?{urlencode(request.query)}"
    is_whole = request.body is not None or request.verb != "PUT"
    body = b"" if request.body is None else msgspec.json.encode(request.body)
    size = {"Content-Length": str(len(body))}
    headers = {
        "Host": "podman",
        "Content-Type": "application/json" if is_whole else "application/x-tar",
        **(size if is_whole else {"Transfer-Encoding": "chunked"}),
        **request.headers,
    }
    debug("podman", "%s %s (stream)", request.verb, request.path)
    loop = asyncio.get_running_loop()
    reader = _ResetTolerantReader(CHUNK_SIZE, loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    try:
        transport, _ = await loop.create_unix_connection(lambda: protocol, urlsplit(podman).path)
    except OSError as error:
        raise Unreachable(f"cannot reach Podman at {podman}: {error}") from error
    writer = asyncio.StreamWriter(transport, protocol, reader, loop)
    stream = PodmanStream(reader, writer)
    head = stream.exchange.encode_head(request.verb, path, headers)
    writer.write(head + stream.exchange.encode_body(body) if is_whole else head)
    return stream
