"""Handles ``port-forward`` and ``ssh``: proxies one connection to a container or the host."""

import asyncio
import os
from contextlib import suppress

from edge.errors import ConfigError
from edge.remote.bodies import PortForwardRequest, SshRequest
from edge.remote.channel import CHUNK_BYTES_MAX
from edge.services import egress
from node.remote.call import RemoteCall, workload_to_authorize_container
from node.remote.stream import CallStream, run_in_background

CONNECT_TIMEOUT = 10.0  # seconds
LOOPBACK = "127.0.0.1"


async def serve(call: RemoteCall, stream: CallStream) -> None:
    """Proxy bytes until the program in the container closes the connection."""
    request = call.decode_body(PortForwardRequest)
    container = call.container
    address = await call.context.runtime.address(container.id)
    if signed := workload_to_authorize_container(call.context, container):
        assert signed.workload is not None  # noqa: S101 - None is for volumes
        address = egress.container_address(signed.workload, address)
    if not address:
        problem = f"cannot forward to {container.slot}: it has no network address"
        advice = 'the container must be running, and must not have network = "none"'
        raise ConfigError(f"{problem}; {advice}")
    advice = "the program has to listen on all addresses, not on 127.0.0.1"
    await _proxy(stream, address, request.port, container.slot, advice)


async def serve_ssh(call: RemoteCall, stream: CallStream) -> None:
    """Proxy bytes until the device's SSH server closes the connection."""
    request = call.decode_body(SshRequest)
    advice = "install and start openssh-server, or build the device's image with --ssh-key"
    await _proxy(stream, LOOPBACK, request.port, LOOPBACK, advice)


async def _proxy(stream: CallStream, address: str, port: int, target: str, advice: str) -> None:
    """Connect and proxy; ``target`` and ``advice`` are for the error if that fails."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            reader, writer = await asyncio.open_connection(address, port)
    except OSError as error:  # TimeoutError is one
        why = os.strerror(error.errno) if error.errno else "no answer"
        raise ConfigError(f"cannot connect to port {port} of {target}: {why}; {advice}") from error
    try:
        async with run_in_background(_write(writer, stream)):
            with suppress(ConnectionError):
                while content := await reader.read(CHUNK_BYTES_MAX):
                    await stream.send(content)
    finally:
        writer.close()


async def _write(writer: asyncio.StreamWriter, stream: CallStream) -> None:
    with suppress(ConnectionError):  # the reading side notices it too
        while (piece := await stream.take()) is not None:
            writer.write(piece)
            await writer.drain()
        writer.write_eof()
