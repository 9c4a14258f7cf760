"""Reads a command's output ahead of a slow operator, so that its exit code is not lost.

Podman records the exit code only after it has passed on all output, but drops the exec session a
second after the command has ended. Output that is left in pipes and sockets must be read by then.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

RUNNING_LIMIT = 64 * 1024
"""Bytes to buffer before a running command has to wait for the operator."""
EXITED_LIMIT = 2 * 1024 * 1024
"""Bytes to buffer after the command has exited. Its children may go on writing."""


class OutputBuffer:
    """A queue of output chunks whose size limit rises when the command exits."""

    def __init__(self, wait_for_exit: Callable[[], Awaitable[object]]) -> None:
        """``wait_for_exit`` is called once, and only if the buffer becomes full."""
        self._wait_for_exit = wait_for_exit
        self._chunks: asyncio.Queue[bytes] = asyncio.Queue()
        self._size = 0
        self._limit = RUNNING_LIMIT
        self._room_changed = asyncio.Event()

    async def fill(self, chunks: AsyncIterator[bytes]) -> None:
        """Read all chunks, and wait whenever the buffer is full."""
        watcher: asyncio.Task[None] | None = None
        try:
            async for chunk in chunks:
                self._chunks.put_nowait(chunk)
                self._size += len(chunk)
                while self._size >= self._limit:
                    watcher = watcher or asyncio.create_task(self._grow_on_exit())
                    self._room_changed.clear()
                    await self._room_changed.wait()
        finally:
            self._chunks.put_nowait(b"")
            if watcher is not None:
                watcher.cancel()

    async def get(self) -> bytes:
        """Return the next chunk, or an empty one at the end of the output."""
        chunk = await self._chunks.get()
        self._size -= len(chunk)
        self._room_changed.set()
        return chunk

    async def _grow_on_exit(self) -> None:
        await self._wait_for_exit()
        self._limit = EXITED_LIMIT
        self._room_changed.set()
