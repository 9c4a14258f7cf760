"""Handles ``image-out``: sends an image back, for a hub that has lost it."""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress

from edge.errors import StoreError, TrustError
from edge.remote.bodies import ImageRequest
from edge.remote.permission import RemoteCallTarget
from node.remote.call import RemoteCall
from node.remote.stream import CallStream

EXPORT_COMMAND = (sys.executable, "-Pm", "node.images.export")
READ_BYTES = 256 * 1024


async def send_image(call: RemoteCall, stream: CallStream) -> None:
    """Send an index or a layer of an `on_hub` image, if the operator may access its workload."""
    request = call.decode_body(ImageRequest)
    if not any(map(call.may_access, _workloads_using(call, request.image_id))):
        # One message for both causes, so that it reveals nothing about other scopes.
        problem = "no revision on this device uses the image now, or it is outside your scope"
        raise TrustError("out-of-scope", problem)
    store = str(await call.context.runtime.image_folder())
    process = await asyncio.create_subprocess_exec(
        *EXPORT_COMMAND,
        store,
        call.context.podman,
        request.image_id,
        request.layer,
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=PIPE,
    )
    assert process.stdout is not None  # noqa: S101 - a pipe was requested
    try:
        while part := await process.stdout.read(READ_BYTES):
            await stream.send(part)
    except BaseException:
        with suppress(ProcessLookupError):
            process.kill()
        raise
    finally:
        _, errors = await process.communicate()
    if process.returncode:
        problem = errors.decode(errors="replace").strip().rpartition("\n")[2]
        raise StoreError(problem or f"the export ended with status {process.returncode}")


def _workloads_using(call: RemoteCall, image_id: str) -> list[RemoteCallTarget]:
    return [
        RemoteCallTarget(deployment=revision.name, workload=workload)
        for revision in call.context.agent.revisions.values()
        for workload in revision.workloads
        for image in workload.images
        if image.on_hub and any(each.image_id == image_id for each in image.platforms)
    ]
