"""Serves ``cp`` for a volume, whether or not a container has it.

What comes in waits in a carrier until all of it is there: a line that breaks changes
nothing. No program runs there that could move it, so Podman copies it once more.
"""

import os
import shutil
from contextlib import aclosing

import msgspec

from edge.errors import RuntimeFailure
from edge.remote.bodies import CopyVolume
from node.containers import podman_api
from node.remote import copying
from node.remote.call import RemoteCall
from node.remote.podman.archives import Archives
from node.remote.stream import Stream
from node.remote.volumes import carriers
from node.remote.volumes.carriers import WAITING


async def send(call: RemoteCall, stream: Stream) -> None:
    """Send a file or folder."""
    asked, place = call.read(CopyVolume), call.place
    async with carriers.carrying(place, asked) as carrier:
        files = Archives(place.podman, carrier.name, asked.title, carrier.folder)
        await copying.pass_on(files, asked.path, stream)


async def take(call: RemoteCall, stream: Stream) -> None:
    """Take a file or folder in."""
    asked, place = call.read(CopyVolume), call.place
    async with (
        carriers.carrying(place, asked) as carrier,
        carriers.carrying(place, asked) as other,  # Podman locks the one it reads
    ):
        files = Archives(place.podman, carrier.name, asked.title, carrier.folder)
        waiting = Archives(place.podman, other.name, asked.title)
        landing, folder = await files.landing(asked.path)
        await stream.send(msgspec.json.encode(landing))
        size = await waiting.write(WAITING, copying.parts(stream))
        kept = await carriers.folder(place, asked)
        if kept and shutil.disk_usage(kept).free < size:
            problem = f"cannot fill {asked.title}: the disk needs room for it twice"
            raise RuntimeFailure(f"{problem}; copy it in parts")
        async with aclosing(waiting.read(f"{WAITING}/.")) as whole:
            await files.write(folder, whole)
    await podman_api.call(os.sync)
