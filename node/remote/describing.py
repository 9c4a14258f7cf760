"""Handles ``describe``: reports this device's state for a support bundle.

Containers are reported with their state, but without commands or environments.
"""

import asyncio
from collections.abc import Mapping
from itertools import islice
from typing import Any

import msgspec

from edge.errors import EdgeError
from edge.remote.bodies import Describe
from node.containers import podman_api
from node.containers.podman_api import Call, PodmanApi
from node.remote.call import RemoteCall
from node.remote.stream import Stream

SHOWN = ("Names", "Image", "State", "ExitCode", "Created", "StartedAt", "ExitedAt")
"""The container fields that are reported; commands and labels may hold secrets."""
PODMAN_WITHIN = 20.0
"""Seconds; a hung Podman may be the problem, and the rest is still reported."""


async def serve(call: RemoteCall, stream: Stream) -> None:
    """Send the device's status, its newest events and Podman's state."""
    request, context = call.read(Describe), call.place
    newest = list(islice(reversed(context.agent.journal.events), request.events))
    report = {
        "status": _without_output(context.status()),
        "podman": await _podman_state(PodmanApi(context.podman)),
        "tunnels": await context.traffic.tunnels(),
        "events": newest[::-1],
    }
    await stream.send(msgspec.json.encode(report))


def _without_output(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return the status without the last lines of containers that failed."""
    failures = [each | {"log": ""} for each in status.get("bad", ())]
    return {**status, "bad": failures}


async def _podman_state(api: PodmanApi) -> dict[str, object]:
    """Return Podman's info and container list, or the error that prevented it."""
    everything = Call("GET", "/containers/json", {"all": "true"})
    try:
        async with asyncio.timeout(PODMAN_WITHIN):
            info = await podman_api.call(api.call, Call("GET", "/info"))
            listed = await podman_api.call(api.call, everything)
        containers = [
            {name: each.get(name) for name in SHOWN} for each in listed.json() or ()
        ]
        return {"info": info.json(), "containers": containers}
    except TimeoutError:
        return {"trouble": f"Podman did not answer in {PODMAN_WITHIN:g} s"}
    except EdgeError as error:
        return {"trouble": str(error)}
