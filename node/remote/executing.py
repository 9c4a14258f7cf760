"""Handles ``exec``: runs a command in a container, with the operator attached."""

from msgspec.structs import replace

from edge.errors import ConfigError
from edge.remote import terminal
from edge.remote.bodies import Execute, Size
from node.containers import secret_mounts
from node.remote.call import RemoteCall, subject
from node.remote.podman import exec_session
from node.remote.podman.exec_session import ExecSession
from node.remote.stream import Stream, beside


async def serve(call: RemoteCall, stream: Stream) -> None:
    """Run the command, stream its output, and send its exit code last."""
    request, container = call.read(Execute), call.container
    if not container.is_running:
        problem = f"cannot run a command in {container.slot}: it is {container.state}"
        raise ConfigError(f"{problem}; see `edgectl logs {container.slot}`")
    request = _with_secret_variables(call, request)
    session = await exec_session.make(call.place.podman, container.id, request)
    try:
        reader = await session.start()
        async with beside(_forward_input(session, stream, request.terminal)):
            async for piece in session.output(reader):
                await stream.send(piece)
        await stream.send(terminal.ended(await session.exit_code()))
    finally:
        await session.aclose()


def _with_secret_variables(call: RemoteCall, request: Execute) -> Execute:
    """Give the command the secret variables that the container's program has.

    They are not passed to Podman, which would store them in its database.
    """
    signed = subject(call.place, call.container)
    if signed is None or signed.workload is None:
        return request
    command = secret_mounts.entered(
        signed.workload.secrets.values(),
        request.command,
        has_device_shell=call.container.has_device_shell,
    )
    return replace(request, command=tuple(command))


async def _forward_input(
    session: ExecSession, stream: Stream, size: Size | None
) -> None:
    """Forward the operator's input and terminal size to the command."""
    if size is not None:
        # Not in the start request: Podman would apply that size late, after a newer
        # one.
        await session.resize(size)
    while (piece := await stream.take()) is not None:
        kind, content = piece[:1], piece[1:]
        if kind == terminal.RESIZED:
            await session.resize(terminal.size(content))
        elif kind == terminal.INPUT:
            await session.write(content)
    session.finish()
