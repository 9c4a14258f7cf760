"""Sends small files to neighbours and fetches theirs, in chunks that fit into mesh messages."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct, field

from edge import envelope
from edge.bundles.layout import DEVICE_FILE_MAX_BYTES
from node.bundles import messages
from node.bundles.messages import CHUNK_BYTES, FileChunk, FileKind, FileRequest
from node.uplink.neighbours.retries import RequestRetrier

MAX_BYTES = {"report": envelope.ENVELOPE_MAX, "documents": DEVICE_FILE_MAX_BYTES}
TIMEOUTS = {"report": 60.0, "documents": 600.0}
"""Seconds for a whole file: more than the largest one needs at 25 kB/s."""


class FileTransfers(Struct, kw_only=True):
    """Both ends of the file transfer. Run one `fetch` for each neighbour at a time."""

    send: Callable[[str, bytes], None]
    read_chunk: Callable[[str, FileRequest], bytes]
    """Returns the chunk that a neighbour asks for, or b"" if it may not have it."""
    _replies: dict[tuple[str, FileKind, int], asyncio.Future[bytes]] = field(default_factory=dict)

    def handle_message(self, device: str, body: bytes) -> bool:
        """Answer a request or accept a chunk; return False for any other message."""
        message = messages.decode_message(body)
        if isinstance(message, FileRequest):
            chunk = FileChunk(message.kind, message.offset, self.read_chunk(device, message))
            self.send(device, messages.encode(chunk))
        elif isinstance(message, FileChunk):
            reply = self._replies.get((device, message.kind, message.offset))
            if reply is not None and not reply.done():
                reply.set_result(message.data)
        return message is not None

    async def fetch(self, device: str, kind: FileKind) -> bytes:
        """Return a neighbour's file, unverified; b"" if it is missing, too slow or too large."""
        content = bytearray()
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUTS[kind]):
                while len(content) <= MAX_BYTES[kind]:
                    chunk = await self._fetch_chunk(device, FileRequest(kind, len(content)))
                    content += chunk
                    if len(chunk) < CHUNK_BYTES:
                        return bytes(content)
        return b""

    async def _fetch_chunk(self, device: str, request: FileRequest) -> bytes:
        key = (device, request.kind, request.offset)
        loop = asyncio.get_running_loop()
        reply: asyncio.Future[bytes] = loop.create_future()
        self._replies[key] = reply

        def fail() -> None:
            if not reply.done():
                reply.set_exception(TimeoutError)

        retrier = RequestRetrier(send=self.send, call_later=loop.call_later, on_timeout=fail)
        try:
            retrier.start(device, messages.encode(request), is_first=not request.offset)
            return await reply
        finally:
            retrier.stop()
            del self._replies[key]
