"""The read-ahead buffer of an `exec` command is bounded, and grows when the command has exited."""

import asyncio

from node.remote.exec_output import EXITED_LIMIT, RUNNING_LIMIT, OutputBuffer
from node.remote.stream import run_in_background

CHUNK = bytes(1024)


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_unread_output_is_bounded_before_and_after_the_exit():
    buffer, exited, produced = OutputBuffer(), asyncio.Event(), 0

    async def produce():
        nonlocal produced
        while produced < 2 * EXITED_LIMIT:
            produced += len(CHUNK)
            await buffer.put(CHUNK)

    async with run_in_background(produce()), run_in_background(buffer.grow_after(exited.wait)):
        await settle()
        assert produced == RUNNING_LIMIT
        exited.set()
        await settle()
        assert produced == EXITED_LIMIT
