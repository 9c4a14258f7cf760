"""The IDs of images that were signed by their manifests alone, a small file.

An operator signs no ID for an architecture that no device had yet. The manifest names
it, so its first device asks the registry once. Where the file is lost, it asks again.
"""

from collections.abc import Iterable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Digest
from edge.placement import platforms
from node.containers.replica import Replica
from node.device import checksum

FILE = "image-ids.json"
IDS_MAX = 256  # as many as a device has images; the newest stay
FILE_MAX = 64 * 1024  # bytes; a full one has half of it


class ImageIds:
    """What one device found out."""

    def __init__(self, folder: Path) -> None:
        """Read what was found out before; what is damaged counts as nothing."""
        self._path = folder / FILE
        self._ids: dict[str, str] = {}
        try:
            content = checksum.read(self._path, at_most=FILE_MAX)
            self._ids = msgspec.json.decode(content or b"{}", type=dict[Digest, Digest])
        except (StoreError, msgspec.MsgspecError, UnicodeError):
            return

    def learn(self, manifest: str, image_id: str) -> None:
        """Remember the ID that a manifest names; raise `StoreError` if only until then.

        Until the daemon ends it is known all the same.
        """
        others = [each for each in self._ids.items() if each[0] != manifest]
        self._ids = dict((*others, (manifest, image_id))[-IDS_MAX:])
        checksum.write(self._path, msgspec.json.encode(self._ids))

    def of(self, image_id: str) -> str:
        """Return an image's ID, where its manifest's digest may stand for it."""
        return self._ids.get(image_id, image_id)

    def told(self, replicas: Iterable[Replica]) -> tuple[Replica, ...]:
        """Return replicas whose images have the IDs that are known."""
        if not self._ids:
            return tuple(replicas)
        return tuple(
            replace(
                each,
                workload=msgspec.structs.replace(
                    each.workload,
                    image=platforms.identified(each.workload.image, self._ids),
                    disk=each.workload.disk
                    and platforms.identified(each.workload.disk, self._ids),
                ),
            )
            for each in replicas
        )
