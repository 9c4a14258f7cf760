"""Streaming requests to Podman, for command output and archives.

Everything else uses `node.containers.podman_api`, which reads whole responses.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode, urlsplit

import msgspec

from edge.errors import RuntimeFailure, Unreachable
from edge.util.debug_log import debug
from node.containers import podman_api
from node.containers.podman_api import API_VERSION, HTTP_BAD_REQUEST, HTTP_NOT_FOUND

CHUNK_SIZE = 16 * 1024
ERROR_BODY_MAX = 64 * 1024  # bytes
HTTP_HEADERS_END = b"\r\n\r\n"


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
        self.headers: Mapping[str, str] = {}

    async def read_status(self, action: str) -> int:
        """Read the response headers and return the status code.

        Raises `RuntimeFailure` for an error status other than 404.
        """
        try:
            head = await self.reader.readuntil(HTTP_HEADERS_END)
        except (OSError, asyncio.IncompleteReadError) as error:
            raise Unreachable(f"cannot {action}: Podman closed the connection") from error
        first, *lines = head.decode("latin-1").split("\r\n")
        pairs = (each.partition(":") for each in lines)
        self.headers = {name.lower(): value.strip() for name, _, value in pairs}
        status = int(first.split(" ")[1])
        if status >= HTTP_BAD_REQUEST and status != HTTP_NOT_FOUND:
            reply = podman_api.PodmanReply(status, await self._read_error_body())
            raise RuntimeFailure(f"cannot {action}: {podman_api.error_message(reply)}")
        return status

    async def _read_error_body(self) -> bytes:
        """Read an error response. Podman sends a long one in chunks."""
        if self.headers.get("transfer-encoding") != "chunked":
            return await self.reader.read(ERROR_BODY_MAX)
        body = b""
        with suppress(ValueError, asyncio.IncompleteReadError):
            while 0 < (size := int(await self.reader.readline(), 16)) <= ERROR_BODY_MAX - len(body):
                body += await self.reader.readexactly(size)
                await self.reader.readline()
        return body

    async def send(self, content: bytes) -> None:
        """Send a chunk of an archive; an empty chunk ends it."""
        self.writer.write(b"%x\r\n%b\r\n" % (len(content), content))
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
    # An HTTP/1.0 response ends with its connection and is never chunked.
    version = "1.0" if request.verb in {"GET", "HEAD"} else "1.1"
    lines = [f"{request.verb} {path} HTTP/{version}", *map(": ".join, headers.items())]
    debug("podman", "%s %s (stream)", request.verb, request.path)
    loop = asyncio.get_running_loop()
    reader = _ResetTolerantReader(CHUNK_SIZE, loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    try:
        transport, _ = await loop.create_unix_connection(lambda: protocol, urlsplit(podman).path)
    except OSError as error:
        raise Unreachable(f"cannot reach Podman at {podman}: {error}") from error
    writer = asyncio.StreamWriter(transport, protocol, reader, loop)
    writer.write("\r\n".join(lines).encode() + HTTP_HEADERS_END + body)
    return PodmanStream(reader, writer)
