"""Handles ``restart``: stops a container and waits for the daemon to start it.

The reconcile loop notices the exit and starts the container as after any other exit, with the usual
checks for leases, secrets and other devices' permission to update.
"""

import asyncio

from edge.errors import RuntimeFailure
from edge.remote.bodies import RestartRequest
from node.containers.actions import Stop
from node.containers.replica import Container
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream

POLL_INTERVAL = 0.05
RESTART_TIMEOUT = 60.0
"""Seconds until the restart is reported as failed."""


async def serve(call: RemoteCall, _stream: CallStream) -> None:
    """Restart one container; if it has already stopped, only wait for it."""
    call.decode_body(RestartRequest)
    before, context = call.container, call.context
    stop_error = await _stop(call) if before.is_running else ""
    try:
        async with asyncio.timeout(RESTART_TIMEOUT):
            while True:
                if _has_restarted(context, before):
                    return
                await asyncio.sleep(POLL_INTERVAL)
    except TimeoutError as error:
        why = stop_error or _state(context, before)
        raise RuntimeFailure(f"cannot confirm that {before.slot} restarted: {why}") from error


async def _stop(call: RemoteCall) -> str:
    """Stop the container; return Podman's error, or "".

    Podman reports one if the container is restarted before its cleanup ends, which is
    harmless.
    """
    container, reason = call.container, f"restarted by {call.operators}"
    stop = Stop(slot=container.slot, container=container.id, reason=reason)
    traffic = call.context.traffic
    try:
        await traffic.drain(container.id)
        await call.context.runtime.perform(stop)
    except RuntimeFailure as error:
        return str(error)
    finally:  # in case it is still running
        traffic.cancel_drain(container.id)
    return ""


def _has_restarted(context: HandlerContext, before: Container) -> bool:
    return any(
        each.slot == before.slot and each.is_running and each.process_key != before.process_key
        for each in context.agent.observed.containers
    )


def _state(context: HandlerContext, before: Container) -> str:
    """Describe the replica's current state."""
    statuses = (e for e in context.agent.observed.statuses if e.slot == before.slot)
    status = next(statuses, None)
    if status is None:
        return "the replica is no longer assigned to this device"
    return f"the replica is {status.state}" + (f" ({status.reason})" if status.reason else "")
