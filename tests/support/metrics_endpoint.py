"""Serves a device's metrics endpoint, and posts to it as a workload does."""

import asyncio
import os
from contextlib import asynccontextmanager

from node.telemetry.endpoint import SOCKET_NAME

OK = b"HTTP/1.1 204"


def workload_folder(tmp_path, name="web/a"):
    """Create the folder that the runtime mounts into a container."""
    folder = tmp_path / name
    folder.mkdir(parents=True)
    return folder


@asynccontextmanager
async def serving(endpoint):
    """Serve while the block runs."""
    async with asyncio.TaskGroup() as group:
        task = group.create_task(endpoint.run())
        yield
        task.cancel()


async def post(folder, text):
    """Post metrics as a workload does, and return the response."""
    descriptor = os.open(folder, os.O_PATH)
    try:
        path = f"/proc/self/fd/{descriptor}/{SOCKET_NAME}"
        reader, writer = await asyncio.open_unix_connection(path)
    finally:
        os.close(descriptor)
    body = text.encode()
    writer.write(b"POST / HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
    answer = await reader.read()
    writer.close()
    return answer
