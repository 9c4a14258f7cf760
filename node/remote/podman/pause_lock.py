"""Keeps snapshots from pausing containers while a command starts, which the runtime refuses."""

import asyncio
import fcntl
import os
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path

LOCK_TIMEOUT = 10.0
"""Seconds. A pause lasts at most 2 s, but several workloads may be paused in turn."""
POLL_INTERVAL = 0.02


@asynccontextmanager
async def prevent_pauses(folder: Path | None) -> AsyncIterator[bool]:
    """Keep volume snapshots from pausing containers; yield whether that succeeded.

    A snapshot locks ``folder`` while it pauses containers, and this function waits for that lock.
    After a timeout, the caller continues without it, at the risk that its command cannot start.
    The folder does not exist on a device that has never taken a snapshot.
    """
    with ExitStack() as stack:
        is_held = False
        if folder is not None:
            with suppress(OSError):  # which includes the timeout
                descriptor = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
                stack.callback(os.close, descriptor)
                async with asyncio.timeout(LOCK_TIMEOUT):
                    await _lock(descriptor)
                is_held = True
        yield is_held


async def _lock(descriptor: int) -> None:
    while True:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return
        await asyncio.sleep(POLL_INTERVAL)
