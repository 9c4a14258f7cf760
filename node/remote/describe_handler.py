"""Handles ``describe``: reports this device's state for a support bundle.

Containers are reported with their state, but without commands or environments.
"""

import asyncio
from collections.abc import Mapping
from itertools import islice
from typing import Any

import msgspec

from edge.errors import EdgeError
from edge.remote.bodies import DeviceDiagnosticsRequest
from node.containers import podman_api
from node.containers.podman_api import PodmanApi
from node.remote.call import RemoteCall
from node.remote.stream import CallStream

CONTAINER_FIELDS = ("Names", "Image", "State", "ExitCode", "Created", "StartedAt", "ExitedAt")
"""The container fields that are reported; commands and labels may hold secrets."""
PODMAN_TIMEOUT = 20.0
"""Seconds to wait for Podman. If it hangs, the rest of the diagnostics is still sent."""


async def serve_device_status(call: RemoteCall, stream: CallStream) -> None:
    """Send the device's status, its newest events and Podman's state."""
    request = call.decode_body(DeviceDiagnosticsRequest)
    context = call.context
    newest = list(islice(reversed(context.agent.journal.events), request.events))
    report = {
        "status": _without_output(context.status()),
        "podman": await _podman_state(PodmanApi(context.podman, context.agent.device.store_guard)),
        "tunnels": await context.traffic.tunnel_status(),
        "events": newest[::-1],
    }
    await stream.send(msgspec.json.encode(report))


def _without_output(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return the device's status without the last log lines of failed containers."""
    failures = [each | {"log": ""} for each in status.get("bad", ())]
    return {**status, "bad": failures}


async def _podman_state(api: PodmanApi) -> dict[str, object]:
    """Return Podman's info and container list, or the error that prevented it."""
    try:
        async with asyncio.timeout(PODMAN_TIMEOUT):
            info = await podman_api.run_in_thread(api.get, "/info")
            listed = await podman_api.run_in_thread(api.get, "/containers/json", all="true")
        containers = [{key: e.get(key) for key in CONTAINER_FIELDS} for e in listed or ()]
        return {"info": info, "containers": containers}
    except TimeoutError:
        return {"trouble": f"Podman did not answer in {PODMAN_TIMEOUT:g} s"}
    except EdgeError as error:
        return {"trouble": str(error)}
