"""Input that arrives after a command has ended does not discard the command's output."""

import asyncio
import socket
from contextlib import closing

import pytest

from node.containers.podman_stream import PodmanStream

LAST_OUTPUT = b"last line\n"


async def test_output_survives_a_failed_write():
    daemon, podman = socket.socketpair()
    with closing(PodmanStream(*await asyncio.open_unix_connection(sock=daemon))) as stream:
        with podman:
            podman.sendall(LAST_OUTPUT)
        with pytest.raises(ConnectionError):
            await stream.write_input(b"too late")
        assert await stream.reader.read() == LAST_OUTPUT
