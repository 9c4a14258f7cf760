"""Creates the missing host folders of a workload's volumes that have the option ``create``.

The daemon's systemd unit cannot write outside its own folders. Podman's Docker-compatible API
creates the missing source of a bind mount, so a temporary container is created and removed.
Such a container also shows the host paths that the unit hides from the daemon.

Calls block; run them in a thread.
"""

import base64
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import PurePosixPath

import msgspec

from edge.errors import RuntimeFailure
from edge.model import Workload
from edge.trust.host_access import is_host_path, is_path_within_folder
from node.containers.podman_api import HELPER_SUFFIX, HTTP_NOT_FOUND, PodmanApi, PodmanRequest
from node.containers.private_folders import PrivateFolders

SANDBOXED_FOLDERS = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
"""The host folders that ProtectHome= and PrivateTmp= hide from the daemon."""
WHOLE_HOST, ONE_FOLDER = "/tutti-host", "/tutti-folder"
"""Mount points in the temporary container."""
FOLDER_MODE_BIT = 1 << 31  # Go's fs.ModeDir


class HostFolders:
    """Creates host folders through Podman, owned by root with mode 0755."""

    def __init__(self, api: PodmanApi, private: PrivateFolders) -> None:
        self._api = api
        self._private = private

    def create_missing(self, workload: Workload, container: str, image: str) -> None:
        """Create a workload's missing host folders; raise `RuntimeFailure` if that is unsafe."""
        helper = f"{container}-folders{HELPER_SUFFIX}"
        for source in (each.source for each in workload.volumes if each.create):
            path = os.path.realpath(source)
            if os.path.lexists(path):
                continue
            if folder := self._private.protected_folder_of(source):
                problem = f"cannot create {source}: it leads into {folder}"
                raise RuntimeFailure(f"{problem}, which no container may mount; use another path")
            hidden = next((e for e in SANDBOXED_FOLDERS if is_path_within_folder(path, e)), "")
            if hidden and self._exists_in_hidden_folder(path, hidden, helper, image):
                continue
            with self._helper(helper, image, f"{path}:{ONE_FOLDER}:ro"):
                pass

    def nested_file_targets(self, workload: Workload, container: str, image: str) -> set[str]:
        """Return the paths in a workload's read-only `mounts` at which a host file is mounted.

        Devices and sockets count as files.
        """
        nested = [
            each
            for each in workload.volumes
            if is_host_path(each.source)
            and any(is_path_within_folder(each.target, folder) for folder in workload.mounts)
        ]
        if not nested:
            return set()
        helper = f"{container}-folders{HELPER_SUFFIX}"
        with self._helper(helper, image, f"/:{WHOLE_HOST}:ro"):
            stats = {e.target: stat_path(self._api, helper, WHOLE_HOST + e.source) for e in nested}
        return {path for path, stat in stats.items() if stat and not stat[0] & FOLDER_MODE_BIT}

    def _exists_in_hidden_folder(self, path: str, hidden: str, helper: str, image: str) -> bool:
        """Return whether a path exists; raise if it would be created through a symlink.

        Podman resolves a symlink inside the mount that contains it. A link that leaves ``hidden``
        therefore gives different results in a mount of that folder and in a mount of the host.
        """
        with self._helper(helper, image, f"/:{WHOLE_HOST}:ro", f"{hidden}:{ONE_FOLDER}:ro"):
            if stat_path(self._api, helper, WHOLE_HOST + path):
                return True
            for parent in PurePosixPath(path).relative_to(hidden).parents[:-1]:
                actual = stat_path(self._api, helper, f"{WHOLE_HOST}{hidden}/{parent}")
                if actual != stat_path(self._api, helper, f"{ONE_FOLDER}/{parent}"):
                    problem = f"cannot create {path}: a parent folder is a symlink"
                    raise RuntimeFailure(
                        f"{problem}; create it on the device, or use its real path"
                    )
        return False

    @contextmanager
    def _helper(self, name: str, image: str, *binds: str) -> Iterator[None]:
        """Create a container that is never started, and remove it afterwards."""
        url = f"/containers/{name}"
        removal = {"force": "true", "volumes": "true"}
        self._api.delete(url, **removal)  # a crash may have left one
        body = {
            "Image": image,
            "Entrypoint": ["/never-started"],
            "Healthcheck": {"Test": ["NONE"]},
            "HostConfig": {"NetworkMode": "none", "Binds": binds},
        }
        request = PodmanRequest("POST", "/containers/create", {"name": name}, body, is_docker=True)
        self._api.send_request(request)
        try:
            yield
        finally:
            self._api.delete(url, **removal)


def stat_path(api: PodmanApi, container: str, path: str) -> tuple[int, str] | None:
    """Return the mode and modification time of a path in a container, or None if missing."""
    request = PodmanRequest("HEAD", f"/containers/{container}/archive", {"path": path})
    reply = api.send_request(request, missing_is_fine=True)
    if reply.status == HTTP_NOT_FOUND:
        return None
    status = msgspec.json.decode(base64.urlsafe_b64decode(reply.path_stat))
    return status["mode"], status["mtime"]
