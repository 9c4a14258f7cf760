"""Lists, creates, registers and removes Podman volumes.

`node.containers.stored_volumes` decides which volume a container gets. Calls block, as in
`podman_api`.
"""

import os
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from edge.errors import RuntimeFailure
from edge.util import decoding
from node.containers import container_spec
from node.containers.podman_api import HELPER_SUFFIX, PodmanApi, PodmanRequest
from node.containers.stored_volumes import ImageVolume, PodmanVolume, VolumeListing

EMPTY_IMAGE = "localhost/tutti-empty:1"
"""An image with no files, for containers that only mount a volume."""


class VolumeStore:
    """Manages volumes through one Podman API socket."""

    def __init__(self, api: PodmanApi) -> None:
        self._api = api

    def list_volumes(self) -> VolumeListing:
        """Return all volumes, with one call and without their sizes."""
        body = self._api.send_request(PodmanRequest("GET", "/volumes/json")).body
        try:
            listed = msgspec.json.decode(body, type=list[PodmanVolume] | None)
        except decoding.DECODE_ERRORS as error:
            raise RuntimeFailure(f"cannot read Podman's volumes: {error}") from error
        return VolumeListing(listed or ())

    def create(self, slot: str, path: str, revision: int) -> ImageVolume:
        """Create a replica's volume for a `VOLUME` path; Podman fills it at the first start."""
        volume = self.list_volumes().new(slot, path, revision)
        self._create(volume.data, volume)
        return volume

    def adopt_anonymous_volume(self, slot: str, path: str, revision: int, anonymous: str) -> None:
        """Register an anonymous volume as a replica's volume for a path, without moving data."""
        volume = self.list_volumes().new(slot, path, revision, anonymous)
        self._pin(volume)
        self._create(volume.metadata_volume_name, volume)

    def select_for_next_container(self, volume: ImageVolume) -> None:
        """Mark a volume as current, so that the replica's next container mounts it."""
        inventory = self.list_volumes()
        volumes = inventory.volumes_of_replica(volume.slot, volume.path)
        if not volumes or volumes[-1].data == volume.data:
            return
        raised = replace(volume, generation=inventory.next_volume_generation(volume.slot))
        self._create(raised.metadata_volume_name, raised)
        for record in inventory.metadata_volume_names(volume):
            self._api.delete(f"/volumes/{record}")

    def remove(self, deployment: str, name: str) -> None:
        """Remove a volume by its user-facing name. Podman refuses if a container mounts it."""
        inventory = self.list_volumes()
        volume = inventory.find(deployment, name)
        path = f"/volumes/{inventory.podman_volume_name(deployment, name)}"
        if volume and volume.uses_anonymous_volume:
            self._api.delete(f"/containers/{_pin_name(volume)}")
        try:
            self._api.send_request(PodmanRequest("DELETE", path))
        except RuntimeFailure:
            if volume and volume.uses_anonymous_volume:
                self._pin(volume)
            raise
        if volume:
            for record in inventory.metadata_volume_names(volume):
                self._api.delete(f"/volumes/{record}")

    def import_empty_image(self) -> None:
        """Make sure that `EMPTY_IMAGE` is in Podman's store."""
        if not self._api.exists(f"/images/{EMPTY_IMAGE}"):
            query = {"reference": EMPTY_IMAGE}
            archive = container_spec.TAR_END_OF_ARCHIVE
            self._api.send_request(PodmanRequest("POST", "/images/import", query, archive))

    def _pin(self, volume: ImageVolume) -> None:
        """Protect an anonymous volume by mounting it in a container that is never started.

        If the daemon is downgraded, the older release removes containers together with their
        anonymous volumes. Podman keeps a volume that another container mounts.
        """
        spec = {
            "name": _pin_name(volume),
            "image": EMPTY_IMAGE,
            "command": ["never"],
            "netns": {"nsmode": "none"},
            "volumes": [{"Name": volume.data, "Dest": "/volume"}],
        }
        with suppress(RuntimeFailure):  # it exists already; this release needs no pin
            self.import_empty_image()
            self._api.send_request(PodmanRequest("POST", "/containers/create", body=spec))

    def _create(self, name: str, volume: ImageVolume) -> None:
        # Podman 4.3 reads "Label"; later versions prefer "Labels".
        body = {"Name": name, "Label": volume.labels, "Labels": volume.labels}
        self._api.send_request(PodmanRequest("POST", "/volumes/create", body=body))


def has_no_files(folder: str) -> bool:
    """Return whether a folder holds only empty folders; False if it is unreadable."""
    pending = [folder]
    try:
        while pending:
            with os.scandir(pending.pop()) as entries:
                for entry in entries:
                    if not entry.is_dir(follow_symlinks=False):
                        return False
                    pending.append(entry.path)
    except OSError:
        return False
    return True


def _pin_name(volume: ImageVolume) -> str:
    return f"{container_spec.TUTTI_PREFIX}-pin-{volume.data[:12]}{HELPER_SUFFIX}"
