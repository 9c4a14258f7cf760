"""Asks Podman for the files that a container wrote outside its volumes. Calls block."""

from contextlib import suppress

from edge.errors import EdgeError
from edge.util import decoding
from node.containers import host_folders, written_files
from node.containers.podman_api import PodmanApi

DELETED_KIND = 2
FOLDER_CHECKS_MAX = 32
"""Podman's diff has no file types, and each check mounts the container."""


def list_written_files(api: PodmanApi, container: str) -> tuple[str, ...]:
    """Return the paths; a folder that might be mistaken for data gets a trailing slash."""
    changes = api.get(f"/containers/{container}/changes") or ()
    details = api.get(f"/containers/{container}/json")
    ignored = [each["Destination"] for each in details.get("Mounts") or ()]
    ignored += details["HostConfig"].get("Tmpfs") or ()
    ignored += [each["Path"] for each in changes if each["Kind"] == DELETED_KIND]
    paths = written_files.select_written_files([each["Path"] for each in changes], ignored)
    unclear = [path for path in paths if not written_files.is_temporary(path)]
    if len(unclear) > FOLDER_CHECKS_MAX:
        return paths
    folders = {path for path in unclear if _is_folder(api, container, path)}
    return tuple(f"{path}/" if path in folders else path for path in paths)


def _is_folder(api: PodmanApi, container: str, path: str) -> bool:
    with suppress(EdgeError, ValueError, *decoding.DECODE_ERRORS):
        if status := host_folders.stat_path(api, container, path):
            return bool(status[0] & host_folders.FOLDER_MODE_BIT)
    return False
