"""Names the folders in which uploads to a container are staged, and removes abandoned ones.

A failed upload removes its folder with the container's shell. That is not possible once the
container has stopped, or on a full disk, so a folder in a volume is then removed from outside.
"""

import glob
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from edge.errors import EdgeError
from node.containers import podman_api
from node.remote.call import HandlerContext
from node.remote.podman.archives import EnclosingMount

NAME_PATTERN = re.compile(r"\.tutti-cp-[0-9a-f]{8}")


@contextmanager
def reserve_name(context: HandlerContext) -> Iterator[str]:
    """Yield a name for an upload's staging folder, which `remove_abandoned` skips in this block."""
    name = f".tutti-cp-{os.urandom(4).hex()}"
    context.staging_folders.add(name)
    try:
        yield name
    finally:
        context.staging_folders.discard(name)


async def remove_abandoned(context: HandlerContext, target: EnclosingMount | None) -> None:
    """Remove the staging folders that failed uploads have left in a folder of a volume.

    A host path is skipped, because another device may be uploading to the same network share.
    """
    if target is None or not target.is_volume:
        return
    with suppress(EdgeError, OSError):  # the next upload tries again
        names = await podman_api.run_in_thread(os.listdir, target.source.joinpath(*target.steps))
        for name in filter(NAME_PATTERN.fullmatch, names):
            if name not in context.staging_folders:
                pattern = glob.escape("/".join((*target.steps, name)))
                await context.copies().remove_files(target.source, pattern)
