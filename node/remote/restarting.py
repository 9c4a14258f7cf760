"""Handles ``restart``: stops a container and waits for the daemon to start it.

The reconcile loop notices the exit and starts the container as after any other, with
its lease, its secrets and its neighbours' permit. So a restart needs no logic of its
own.
"""

import asyncio

from edge.errors import RuntimeFailure
from edge.remote.bodies import Restart
from node.containers.actions import Stop
from node.containers.replica import Container
from node.remote.call import Place, RemoteCall
from node.remote.stream import Stream

LOOK_EVERY = 0.05
RUNS_WITHIN = 60.0
"""Seconds until the restart is reported as failed."""


async def serve(call: RemoteCall, _stream: Stream) -> None:
    """Restart one container; if it has already stopped, only wait for it."""
    call.read(Restart)
    before, context = call.container, call.place
    stop_error = await _stop(call) if before.is_running else ""
    try:
        async with asyncio.timeout(RUNS_WITHIN):
            while True:
                if _has_restarted(context, before):
                    return
                await asyncio.sleep(LOOK_EVERY)
    except TimeoutError as error:
        why = stop_error or _state(context, before)
        problem = f"cannot confirm that {before.slot} restarted: {why}"
        raise RuntimeFailure(problem) from error


async def _stop(call: RemoteCall) -> str:
    """Stop the container; return Podman's error, or "".

    Podman reports one if the container is restarted before its cleanup ends, which is
    harmless.
    """
    container, reason = call.container, f"restarted by {call.operators}"
    stop = Stop(slot=container.slot, container=container.id, reason=reason)
    traffic = call.place.traffic
    try:
        await traffic.dismiss(container.id)
        await call.place.runtime.perform(stop)
    except RuntimeFailure as error:
        return str(error)
    finally:  # in case it is still running
        traffic.welcome(container.id)
    return ""


def _has_restarted(context: Place, before: Container) -> bool:
    return any(
        each.slot == before.slot and each.is_running and each.life != before.life
        for each in context.agent.here.containers
    )


def _state(context: Place, before: Container) -> str:
    """Describe the replica's current state."""
    statuses = (e for e in context.agent.here.statuses if e.slot == before.slot)
    status = next(statuses, None)
    if status is None:
        return "it is no longer assigned here"
    return f"it is {status.state}" + (f" ({status.reason})" if status.reason else "")
