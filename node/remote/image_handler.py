"""Handles ``image-out``: sends an image back, for a hub that has lost it."""

from edge.errors import StoreError, TrustError
from edge.remote.bodies import ImageRequest
from edge.remote.permission import RemoteCallTarget
from edge.util import workers
from node.remote.call import RemoteCall
from node.remote.stream import CallStream

EXPORT_COMMAND = workers.python_command("node.images.export")


async def send_image(call: RemoteCall, stream: CallStream) -> None:
    """Send an index or a layer of an `on_hub` image, if the operator may access its workload."""
    request = call.decode_body(ImageRequest)
    if not any(map(call.may_access, _workloads_using(call, request.image_id))):
        # One message for both causes, so that it reveals nothing about other scopes.
        problem = "no revision on this device uses the image now, or it is outside your scope"
        raise TrustError("out-of-scope", problem)
    store = str(await call.context.runtime.image_folder())
    command = (*EXPORT_COMMAND, store, call.context.podman, request.image_id, request.layer)
    result = await workers.run_once(command, capture_errors=True, on_output=stream.send)
    if result.status:
        problem = result.errors.rpartition("\n")[2]
        raise StoreError(problem or f"the export ended with status {result.status}")


def _workloads_using(call: RemoteCall, image_id: str) -> list[RemoteCallTarget]:
    return [
        RemoteCallTarget(deployment=revision.name, workload=workload)
        for revision in call.context.agent.revisions.values()
        for workload in revision.workloads
        for image in workload.all_images
        if image.on_hub and any(each.image_id == image_id for each in image.platforms)
    ]
