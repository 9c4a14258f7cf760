"""A slow operator gets all output of an `exec` command and its exit code, on a real Podman."""

import asyncio
from contextlib import aclosing

import pytest

from edge.remote.bodies import ExecRequest, TerminalSize
from node.remote.exec_output import forward_output
from node.remote.podman import exec_session
from tests.support.podman_device import SLEEP, replica

TERMINAL = TerminalSize(columns=80, rows=24)


@pytest.mark.parametrize(
    ("size", "seconds", "terminal"),
    [(10, 3, None), (800_000, 7, None), (200_000, 4, TERMINAL)],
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
