"""Handles ``exec``: runs a command in a container, with the operator attached."""

from msgspec.structs import replace

from edge.errors import ConfigError
from edge.remote import exec_stream
from edge.remote.bodies import ExecRequest, TerminalSize
from node.containers import secret_mounts
from node.reconcile.holds import EVICTION_REASON
from node.remote.call import RemoteCall, workload_to_authorize_container
from node.remote.exec_output import forward_output
from node.remote.podman import exec_session
from node.remote.podman.exec_session import ExecSession
from node.remote.stream import CallStream, run_in_background


async def serve(call: RemoteCall, stream: CallStream) -> None:
    """Run the command, stream its output, and send its exit code last."""
    request = call.decode_body(ExecRequest)
    container = call.container
    if not container.is_running:
        problem = f"cannot run a command in {container.slot}: its container is {container.state}"
        if container.slot in call.context.agent.evicted:
            raise ConfigError(f"{problem}, {EVICTION_REASON}")
        raise ConfigError(f"{problem}; see `edgectl logs {container.slot}`")
    request = _with_secret_variables(call, request)
    session = await exec_session.create_session(call.context.podman, container.id, request)
    try:
        reader = await session.start(call.context.pause_folder)
        async with run_in_background(_forward_input(session, stream, request.terminal)):
            code = await forward_output(session, reader, stream.send)
        await stream.send(exec_stream.encode_exit_code(code))
    finally:
        if problem := await session.aclose(kill=call.access_error() is not None):
            call.context.agent.emit_event("failed", container.slot, problem)


def _with_secret_variables(call: RemoteCall, request: ExecRequest) -> ExecRequest:
    """Add the container's secret environment variables to an exec command.

    They are not passed to Podman, which would store them in its database.
    """
    signed = workload_to_authorize_container(call.context, call.container)
    if signed is None or signed.workload is None:
        return request
    command = secret_mounts.wrap_command_with_secret_env(
        signed.workload.secrets.values(),
        request.command,
        has_device_shell=call.container.has_device_shell,
    )
    return replace(request, command=tuple(command))


async def _forward_input(
    session: ExecSession, stream: CallStream, size: TerminalSize | None
) -> None:
    """Forward the operator's input and terminal size to the command."""
    if size is not None:
        # Not in the start request: Podman would apply that size late, after a newer
        # one.
        await session.resize(size)
    while (piece := await stream.take()) is not None:
        kind = piece[:1]
        content = piece[1:]
        if kind == exec_stream.RESIZE:
            await session.resize(exec_stream.decode_resize(content))
        elif kind == exec_stream.STDIN:
            await session.write(content)
    session.close_stdin()
