"""Looks up paths in images.

Podman shows files of containers only, so a temporary container is created, inspected and removed,
once for each image and path. Calls block; run them in a thread.
"""

import base64
from collections.abc import Collection
from threading import Lock

import msgspec

from edge.errors import RuntimeFailure
from node.containers import container_spec
from node.containers.podman_api import HELPER_SUFFIX, HTTP_NOT_FOUND, PodmanApi, PodmanRequest

MAX_CACHED_IMAGE_PATHS = 1024  # paths; a device has a few dozen


class ImagePaths:
    """Caches which paths an image has, and where its symlinks lead."""

    def __init__(self, api: PodmanApi, node: str) -> None:
        self._api = api
        self._helper = f"{container_spec.TUTTI_PREFIX}-inspect-{node}{HELPER_SUFFIX}"
        self._targets: dict[tuple[str, str], str] = {}
        """Image ID and path → the path or, for a symlink, its target; "" if it is missing."""
        self._lock = Lock()

    def resolve(self, image: str, paths: Collection[str]) -> dict[str, str]:
        """Map those of ``paths`` that exist in an image to themselves, or to a symlink's target."""
        with self._lock:
            if any((image, path) not in self._targets for path in paths):
                if len(self._targets) > MAX_CACHED_IMAGE_PATHS:
                    self._targets.clear()
                self._targets |= self._inspect(image, paths)
            return {path: target for path in paths if (target := self._targets[image, path])}

    def _inspect(self, image: str, paths: Collection[str]) -> dict[tuple[str, str], str]:
        url = f"/containers/{self._helper}"
        self._api.delete(url, force="true")  # a crash may have left one
        body = container_spec.build_helper_spec(self._helper, image)
        self._api.send_request(PodmanRequest("POST", "/containers/create", body=body))
        try:
            targets = {(image, path): self._read_target(path) for path in paths}
        finally:
            has_survived = self._api.delete(url, force="true")
        if not has_survived:  # then a 404 did not refer to the path
            raise RuntimeFailure(
                f"cannot inspect the image: temporary container {self._helper} was removed"
            )
        return targets

    def _read_target(self, path: str) -> str:
        request = PodmanRequest("HEAD", f"/containers/{self._helper}/archive", {"path": path})
        reply = self._api.send_request(request, missing_is_fine=True)
        if reply.status == HTTP_NOT_FOUND:
            return ""
        status = msgspec.json.decode(base64.urlsafe_b64decode(reply.path_stat))
        return str(status.get("linkTarget") or path)
