"""A closed `exec` session ends its command and that command's children, on a real Podman."""

import asyncio

import pytest

from edge.remote.bodies import ExecRequest
from node.remote.podman import exec_session
from tests.support.podman_device import SLEEP, replica, until_command_is

IGNORES_HANGUP = "(trap '' HUP; exec sleep 600)"


async def start(device, container, script):
    request = ExecRequest(slot=container.slot, command=("sh", "-c", script), has_input=True)
    session = await exec_session.create_session(device.box.url, container.id, request)
    return session, await session.start()


@pytest.mark.parametrize(
    ("script", "kill"),
    [
        ("sleep 600; true", False),
        pytest.param("sleep 600 & yes", False, marks=pytest.mark.long),
        pytest.param(f"{IGNORES_HANGUP}; true", True, marks=pytest.mark.long),
        (f"{IGNORES_HANGUP} & yes", True),
    ],
)
async def test_closing_a_session_ends_only_its_own_processes(device, web, script, kill):
    container = await device.running(replica(web, command=SLEEP))
    other, other_output = await start(device, container, "cat")
    session, _ = await start(device, container, script)
    try:
        await until_command_is(device, container, running=True)
        assert await session.aclose(kill=kill) == ""
        await until_command_is(device, container, running=False)
        await other.write(b"alive\n")
        await asyncio.wait_for(other_output.readuntil(b"alive\n"), 60)
    finally:
        await other.aclose()
