"""An operator gets all output of an `exec` and its exit code, or an error, on a real Podman."""

import asyncio
from contextlib import aclosing, suppress

import pytest

from edge.remote import exec_stream
from edge.remote.bodies import ExecRequest, TerminalSize
from node.remote.exec_output import forward_output
from node.remote.podman import exec_session
from node.remote.stream import run_in_background
from tests.support.podman_device import SLEEP, replica

TERMINAL = TerminalSize(columns=80, rows=24)


@pytest.mark.parametrize(
    ("size", "seconds", "terminal"),
    [pytest.param(10, 3, None, marks=pytest.mark.long), (800_000, 7, None), (200_000, 4, TERMINAL)],
    ids=["short", "fills-all-buffers", "terminal"],
)
async def test_exit_code_survives_a_slow_reader(device, web, size, seconds, terminal):
    """Podman drops the session a second after the command ends, long before the last read."""
    container = await device.running(replica(web, command=SLEEP))
    command = ("sh", "-c", f"head -c {size} /dev/zero; exit 7")
    request = ExecRequest(slot=container.slot, command=command, terminal=terminal)
    session = await exec_session.create_session(device.box.url, container.id, request)
    received = bytearray()

    async def send_slowly(chunk):
        await asyncio.sleep(seconds * (len(chunk) - 1) / size)
        received.extend(chunk[1:])

    async with aclosing(session):
        code = await forward_output(session, await session.start(), send_slowly)
    assert (len(received), code) == (size, 7)


@pytest.mark.parametrize("size", [3, 150_000, pytest.param(600_000, marks=pytest.mark.long)])
async def test_unread_input_never_hides_lost_output(device, web, size):
    """Podman can drop the end of the output when a command exits with input pending."""
    container = await device.running(replica(web, command=SLEEP))
    command = ("sh", "-c", f"head -c 10 >/dev/null; head -c {size} /dev/zero")
    request = ExecRequest(slot=container.slot, command=command, has_input=True)
    received = bytearray()

    async def send(chunk):
        await asyncio.sleep(0.005)
        if chunk[:1] == exec_stream.STDOUT:
            received.extend(chunk[1:])

    async def write_input(session):
        while True:
            await session.write(bytes(16384))
            await asyncio.sleep(0.001)

    for _ in range(3):
        received.clear()
        session = await exec_session.create_session(device.box.url, container.id, request)
        async with aclosing(session):
            reader = await session.start()
            with suppress(exec_session.IncompleteOutputError):
                async with run_in_background(write_input(session)):
                    code = await forward_output(session, reader, send)
                assert (len(received), code) == (size, 0)
