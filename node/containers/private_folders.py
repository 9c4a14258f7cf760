"""Tutti's and Podman's host folders, which must stay hidden from containers.

`edge.trust.host_access` rejects mounts of their default paths. This module also covers paths that
are configured differently or reached through symlinks and mounts. A new deployment that mounts such
a folder is rejected, and the folders are masked when a container is created.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from edge.documents import Deployment, Document
from edge.model import Workload
from edge.trust import Refused, host_access
from node.containers import masked_paths, mountinfo
from node.containers.masked_paths import ContainerMount
from node.settings import Settings

MOUNTINFO = Path("/proc/self/mountinfo")
SOCKET_SCHEME = "unix://"
TOP_LEVEL_PATH_DEPTH = 2
"""Path depth of a folder such as ``/run``, which is too general to hide from containers.

If Podman's socket is directly in such a folder, only the socket is hidden.
"""


class PrivateFolders:
    """Tutti's and Podman's folders on this device, which containers must not see."""

    def __init__(self, folders: Iterable[str] = ()) -> None:
        """Start with the default private folders plus ``folders``."""
        self._folders = {*host_access.PROTECTED_FOLDERS, *folders}

    def add(self, *folders: str) -> None:
        """Add private folders, such as the storage paths that Podman reports."""
        self._folders.update(each for each in folders if each.startswith("/"))

    def check_deployment_mounts(self, document: Document) -> Refused | None:
        """Return a refusal if a deployment mounts one of Tutti's or Podman's folders, else None."""
        if not isinstance(document, Deployment) or not _has_paths(document.workloads):
            return None
        names = self._all_paths()
        return host_access.check_protected_mounts(document, lambda path: _folder_of(path, names))

    def protected_folder_of(self, path: str) -> str:
        """Return the private folder that a path leads into, directly or through symlinks."""
        return _folder_of(path, self._all_paths())

    def overlapping_folder(self, folder: str) -> str:
        """Return a private folder that a copy of ``folder`` would read from, or "".

        ``folder`` has no symlinks. It may contain a private folder, or a mount of a part of one.
        """
        table = _mountinfo()
        tops = (folder, *mountinfo.mount_points_within(table, folder))
        paths = {path for top in tops for path in mountinfo.paths_to_same_folder(table, top)}
        is_within = host_access.is_path_within_folder
        for private in self._all_paths():
            if any(is_within(path, private) or is_within(private, path) for path in paths):
                return private
        return ""

    def masked_paths_for_workload(self, workload: Workload) -> tuple[str, ...]:
        """Return the paths to mask in a workload's container."""
        if not _has_paths([workload]):
            return ()
        volumes = []
        for each in workload.volumes:
            source = os.path.realpath(each.source) if host_access.is_host_path(each.source) else ""
            volumes.append(ContainerMount(source, os.path.normpath(each.target)))
        # /proc/PID/root exposes other containers' files. A workload that needs /proc
        # mounts it explicitly, and `edgectl plan` points that out.
        processes = mountinfo.paths_to_same_folder(_mountinfo(), host_access.PROC_FOLDER)
        # A missing folder cannot be masked, and exposes nothing.
        private = filter(os.path.isdir, (*self._all_paths(), *processes))
        return masked_paths.paths_to_mask(volumes, private)

    def _all_paths(self) -> tuple[str, ...]:
        """Return all current paths of the private folders, with symlinks resolved."""
        table = _mountinfo()
        resolved = map(os.path.realpath, self._folders)
        aliases = {path for e in resolved for path in mountinfo.paths_to_same_folder(table, e)}
        return tuple(sorted(aliases))


def private_folders_from_settings(settings: Settings) -> PrivateFolders:
    """Return the folders to hide from containers: Tutti's state and Podman's socket."""
    folders = [str(each.absolute()) for each in (settings.state, settings.run)]
    if settings.podman.startswith(SOCKET_SCHEME):
        socket = Path(settings.podman.removeprefix(SOCKET_SCHEME))
        is_shared = len(socket.parent.parts) <= TOP_LEVEL_PATH_DEPTH
        folders.append(str(socket if is_shared else socket.parent))
    return PrivateFolders(folders)


def _has_paths(workloads: Iterable[Workload]) -> bool:
    sources = (volume.source for each in workloads for volume in each.volumes)
    return any(map(host_access.is_host_path, sources))


def _folder_of(path: str, names: Iterable[str]) -> str:
    """Return the protected host folder that a path leads to, directly or through symlinks."""
    direct = host_access.protected_folder_of(path)
    return direct or host_access.protected_folder_of(os.path.realpath(path), names)


def _mountinfo() -> str:
    try:
        return MOUNTINFO.read_text(errors="surrogateescape")
    except OSError:
        return ""
