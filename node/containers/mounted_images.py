"""Creates and removes the Podman volumes through which containers see their mounted images.

Podman's own image mounts cannot be ``nosuid,nodev``. A volume with the ``image`` driver can, and
copies nothing either. The image is mounted whole, so its links are only ever resolved inside the
container. Each container has its own volumes, which keep their images in use. Calls block.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from threading import Lock

from edge.errors import RuntimeFailure
from node.containers.container_spec import MOUNTED_IMAGE_PREFIX
from node.containers.podman_api import PodmanApi, PodmanRequest

DRIVER = "image"


class MountedImages:
    """The volumes of all mounted images on this device."""

    def __init__(self, api: PodmanApi) -> None:
        self._api = api
        self._lock = Lock()

    @contextmanager
    def provide(self, image_ids: Mapping[str, str]) -> Iterator[None]:
        """Create the volumes for a container's mounted images; ``image_ids`` is by volume name.

        The caller creates the container inside this context, during which `prune` is blocked. If a
        volume were pruned first, Podman would silently give the container an empty one.
        """
        if not image_ids:
            yield
            return
        with self._lock:
            for name, image_id in image_ids.items():
                self._create(name, image_id)
            yield

    def prune(self) -> None:
        """Remove the volumes that no container mounts any more."""
        with self._lock:
            for volume in self._api.get("/volumes/json") or ():
                if volume["Name"].startswith(MOUNTED_IMAGE_PREFIX):
                    with suppress(RuntimeFailure):  # Podman refuses if a container has it
                        self._api.delete(f"/volumes/{volume['Name']}")

    def _create(self, name: str, image_id: str) -> None:
        self._api.delete(f"/volumes/{name}")  # an earlier container of this name may have left it
        options = {"image": image_id.removeprefix("sha256:")}
        body = {"Name": name, "Driver": DRIVER, "Options": options}
        try:
            self._api.send_request(PodmanRequest("POST", "/volumes/create", body=body))
        except RuntimeFailure as error:
            is_old = self._api.version.startswith(("4.0.", "4.1.", "4.2."))
            advice = "; install Podman 4.3 or later" if is_old else ""
            raise RuntimeFailure(f"cannot mount image {image_id}: {error}{advice}") from error
