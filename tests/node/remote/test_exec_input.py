"""Input that arrives after a command has ended does not discard the command's output."""

import asyncio
import socket

from edge.remote.bodies import ExecRequest
from node.remote.podman.exec_session import ExecSession

LAST_OUTPUT = b"last line\n"


async def test_output_survives_a_failed_write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # a socket's path must be short
    session = ExecSession("unix:socket", "id", ExecRequest(slot="web/web.1", command=("true",)))
    with socket.create_server("socket", family=socket.AF_UNIX) as server:
        server.settimeout(60)

        def upgrade():
            connection, _ = server.accept()
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 101 UPGRADED\r\n\r\n")
            return connection

        reader, connection = await asyncio.gather(session.start(), asyncio.to_thread(upgrade))
    with connection:
        connection.sendall(LAST_OUTPUT)
    await session.write(b"too late")
    try:
        assert await reader.read() == LAST_OUTPUT
    finally:
        await session.aclose()
