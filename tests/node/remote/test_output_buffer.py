"""The read-ahead buffer of an `exec` command is bounded, and grows when the command has exited."""

import asyncio

import pytest

from node.remote.podman.output_buffer import EXITED_LIMIT, RUNNING_LIMIT, OutputBuffer

CHUNK = bytes(1024)


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_endless_output_is_bounded_before_and_after_the_exit():
    exited, produced = asyncio.Event(), 0

    async def endless():
        nonlocal produced
        while produced < 2 * EXITED_LIMIT:
            produced += len(CHUNK)
            yield CHUNK

    buffer = OutputBuffer(exited.wait)
    filling = asyncio.create_task(buffer.fill(endless()))
    await settle()
    assert produced == RUNNING_LIMIT
    exited.set()
    await settle()
    assert produced == EXITED_LIMIT
    assert await buffer.get() == CHUNK
    await settle()
    assert produced == EXITED_LIMIT + len(CHUNK)
    filling.cancel()


async def test_read_error_ends_the_output_after_what_was_read():
    async def broken():
        yield CHUNK
        raise OSError("broken")

    buffer = OutputBuffer(asyncio.Event().wait)
    with pytest.raises(OSError, match="broken"):
        await buffer.fill(broken())
    assert [await buffer.get(), await buffer.get()] == [CHUNK, b""]
