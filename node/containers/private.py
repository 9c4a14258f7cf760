"""The host folders that no container may see, under all their paths.

`edge.trust.host` rejects their default paths. A device may be configured differently,
and symlinks and mounts add more paths. Accepted documents are not checked again:
`DocumentVerifier` checks new ones, and a container gets its masks when it is created.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from edge.documents import Deployment, Document
from edge.model import Workload
from edge.trust import Refused, host
from node.containers import covers, mounts
from node.containers.covers import Shown
from node.settings import Settings

MOUNTINFO = Path("/proc/self/mountinfo")
SOCKET = "unix://"
SHARED = 2
"""Path parts of a folder such as ``/run``; for a socket there, only it is private."""


class Private:
    """Tutti's and Podman's folders on one device."""

    def __init__(self, folders: Iterable[str] = ()) -> None:
        """Start with the default private folders plus ``folders``."""
        self._folders = {*host.FOLDERS, *folders}

    def add(self, *folders: str) -> None:
        """Add private folders, such as the storage paths that Podman reports."""
        self._folders.update(each for each in folders if each.startswith("/"))

    def refusal(self, document: Document) -> Refused | None:
        """Return a refusal if a deployment mounts a private folder, or else None."""
        if not isinstance(document, Deployment) or not _has_paths(document.workloads):
            return None
        names = self._names()
        return host.refusal(document, lambda path: _folder_of(path, names))

    def covers(self, workload: Workload) -> tuple[str, ...]:
        """Return the paths to mask in a workload's container."""
        if not _has_paths([workload]):
            return ()
        volumes = [
            Shown(
                os.path.realpath(each.source) if host.is_path(each.source) else "",
                os.path.normpath(each.target),
            )
            for each in workload.volumes
        ]
        # /proc/PID/root exposes other containers' files. A workload that needs /proc
        # mounts it explicitly, and `edgectl plan` points that out.
        processes = mounts.names_of(_mountinfo(), host.PROCESSES)
        # A missing folder cannot be masked, and exposes nothing.
        private = filter(os.path.isdir, (*self._names(), *processes))
        return covers.places(volumes, private)

    def _names(self) -> tuple[str, ...]:
        """Return all current paths of the private folders, with symlinks resolved."""
        table = _mountinfo()
        aliases = {
            name
            for folder in self._folders
            for name in mounts.names_of(table, os.path.realpath(folder))
        }
        return tuple(sorted(aliases))


def of(settings: Settings) -> Private:
    """Return the private folders for a device's settings."""
    folders = [str(each.absolute()) for each in (settings.state, settings.run)]
    if settings.podman.startswith(SOCKET):
        socket = Path(settings.podman.removeprefix(SOCKET))
        is_shared = len(socket.parent.parts) <= SHARED
        folders.append(str(socket if is_shared else socket.parent))
    return Private(folders)


def _has_paths(workloads: Iterable[Workload]) -> bool:
    sources = (volume.source for each in workloads for volume in each.volumes)
    return any(map(host.is_path, sources))


def _folder_of(path: str, names: Iterable[str]) -> str:
    """Return the private folder a path leads to, by its name or by its links."""
    return host.folder_of(path) or host.folder_of(os.path.realpath(path), names)


def _mountinfo() -> str:
    try:
        return MOUNTINFO.read_text(errors="surrogateescape")
    except OSError:
        return ""
