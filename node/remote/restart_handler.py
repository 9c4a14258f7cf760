"""Handles ``restart``: stops a container and waits for the daemon to start it.

The reconcile loop notices the exit and starts the container, with the usual checks for leases,
secrets and other devices' permission to update. That exit counts as no failure and no restart.
"""

import asyncio
from contextlib import suppress

from edge.errors import ConfigError, RuntimeFailure
from edge.model import ReplicaStatus, conditions
from edge.remote.bodies import RestartRequest
from node.containers import written_files
from node.containers.actions import Stop
from node.containers.replica import Container
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream

POLL_INTERVAL = 0.05
RESTART_TIMEOUT = 60.0
"""Seconds to wait for the replica to become healthy."""
RECOVERY_UPTIME = 5.0
"""Seconds for which a replica that was failing must stay healthy."""


async def serve(call: RemoteCall, stream: CallStream) -> None:
    """Restart or recreate one container, and fail unless the replica works afterwards."""
    recreate = call.decode_body(RestartRequest).recreate
    before = call.container
    context = call.context
    status = _status(context, before)
    if status and conditions.find(status, conditions.HOLD, conditions.HOURS_HOLD):
        problem = f"cannot restart {before.slot} outside its operating hours"
        raise RuntimeFailure(f"{problem}: {status.reason}")
    if status and conditions.is_stopped(status):
        raise RuntimeFailure(f"cannot restart {before.slot}: {status.reason}")
    if recreate and before.attempt:
        problem = f"cannot recreate {before.slot}: every run of a job gets a new container"
        raise ConfigError(f"{problem}; use `edgectl run`")
    if recreate and (paths := await context.runtime.written_files(before.id)) != ():
        await stream.send(written_files.describe_loss(paths).encode())
    with context.reconciler.operator_restart(before, recreate=recreate):
        # A container in a crash loop may be running again since it was observed.
        stop_error = await _stop(call) if before.is_running or recreate else ""
        with suppress(TimeoutError):
            async with asyncio.timeout(RESTART_TIMEOUT):
                await _wait_until_healthy(context, before, status, recreate=recreate)
                _emit_restart(context, before)
                return
    after = _status(context, before)
    is_starting = after is not None and (after.state == "starting" or after.healthy)
    expected_restarts = 0 if before.is_running else 1  # it had crashed before the call
    has_crashed = _restarts_between(status, after) > expected_restarts
    if has_crashed or not (is_starting and _new_process(context, before, recreate=recreate)):
        why = stop_error or _describe(after)
        raise RuntimeFailure(f"cannot confirm that {before.slot} restarted: {why}")
    _emit_restart(context, before)
    await stream.send(b"the replica is still starting; check it with `edgectl ps`")


def _emit_restart(context: HandlerContext, before: Container) -> None:
    if before.is_running:  # the reconcile loop reports the restart after a crash
        context.agent.emit_event("restarted", before.slot, "container restarted by an operator")


async def _wait_until_healthy(
    context: HandlerContext, before: Container, old: ReplicaStatus | None, *, recreate: bool
) -> None:
    """Wait for a new, healthy process; raise `RuntimeFailure` if the replica keeps failing."""
    clock = asyncio.get_running_loop().time
    uptime = 0.0 if old and old.healthy else RECOVERY_UPTIME
    healthy_since: dict[str, float] = {}
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        status = _status(context, before)
        process = _new_process(context, before, recreate=recreate)
        if process and before.attempt:  # a job has no health check
            return
        if process and status and status.healthy:
            since = healthy_since.setdefault(process, clock())
            if clock() >= since + uptime:
                return
        if status and status.state == "backing-off" and _restarts_between(old, status):
            problem = f"{before.slot} fails again after the restart: {status.reason}"
            advice = "" if recreate else ", or try `edgectl restart --recreate`"
            raise RuntimeFailure(f"{problem}; see `edgectl logs {before.slot}`{advice}")


async def _stop(call: RemoteCall) -> str:
    """Stop the container; return Podman's error, or "".

    Podman reports one if the container is restarted before its cleanup ends, which is
    harmless.
    """
    container = call.container
    reason = f"restarted by {call.operators}"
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


def _new_process(context: HandlerContext, before: Container, *, recreate: bool) -> str:
    """Return the key of the replica's process if it has been restarted as requested, or ""."""
    for container in context.agent.observed.containers:
        if container.slot == before.slot and container.is_running:
            is_restarted = container.process_key != before.process_key
            if container.id != before.id or (is_restarted and not recreate):
                return container.process_key
    return ""


def _status(context: HandlerContext, container: Container) -> ReplicaStatus | None:
    return next((e for e in context.agent.observed.statuses if e.slot == container.slot), None)


def _restarts_between(old: ReplicaStatus | None, new: ReplicaStatus | None) -> int:
    return new.restarts - old.restarts if old and new else 0


def _describe(status: ReplicaStatus | None) -> str:
    if status is None:
        return "the replica is no longer assigned to this device"
    return f"the replica is {status.state}" + (f" ({status.reason})" if status.reason else "")
