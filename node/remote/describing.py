"""Serves ``describe``: what a bug report needs to know of this device.

Of containers it tells how they are, and neither commands nor environments.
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
"""What is told of a container: with its command or labels, secrets might be."""
PODMAN_WITHIN = 20.0
"""Seconds; one that hangs may be what the report is about, and the rest is told."""


async def serve(call: RemoteCall, stream: Stream) -> None:
    """Send the device's status, its newest events, and how Podman is."""
    asked, place = call.read(Describe), call.place
    newest = list(islice(reversed(place.agent.journal.events), asked.events))
    told = {
        "status": _without_output(place.status()),
        "podman": await _podman(PodmanApi(place.podman)),
        "tunnels": await place.traffic.tunnels(),
        "events": newest[::-1],
    }
    await stream.send(msgspec.json.encode(told))


def _without_output(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return the status without the last lines of containers that failed."""
    failures = [each | {"log": ""} for each in status.get("bad", ())]
    return {**status, "bad": failures}


async def _podman(api: PodmanApi) -> dict[str, object]:
    """Return what Podman says of itself and of all containers, or why it does not."""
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
