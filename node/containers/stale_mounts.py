"""Finds the containers whose bind mount has lost its source on the host.

A bind mount keeps the inode that its source had when the container started. The kernel deletes a
folder in /dev with its last device, and a server that restarts creates a new socket. The container
sees the new one only after a restart.

A regular file causes no restart. Its old content stays readable, and the host replaces files such
as /etc/resolv.conf routinely.
"""

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct, field

from edge.model import Workload
from edge.placement import cdi, device_files
from edge.trust.host_access import is_host_path
from edge.util import files
from node.containers import mountinfo
from node.containers.masked_paths import ContainerMount
from node.containers.replica import Container, Replica
from node.device import devfs


class StaleMount(Struct, frozen=True, kw_only=True):
    """A bind mount of a running container whose source was deleted."""

    slot: str
    process_key: str
    source: str
    new_inode: int = 0
    """The folder, socket or device that is now at ``source``; 0 for none, or a regular file."""

    def describe(self) -> str:
        """Return the text of the event that asks the operator to restart the container."""
        problem = f"the container still has the old {self.source}, which was deleted on the host"
        restart = f"run `edgectl restart {self.slot}`"
        if self.new_inode:
            return f"{problem}; {restart} to mount the new one"
        # A restart without the path could create a folder in the place of a socket or file.
        return f"{problem}; once it exists again, {restart} unless the container restarts by itself"


class StaleMountWatcher(Struct):
    """Selects the containers to restart for their stale mounts."""

    restarts: dict[str, str] = field(default_factory=dict)
    """`Container.process_key` → the host path that was replaced."""
    has_checked: bool = False
    _tolerated: frozenset[StaleMount] = frozenset()

    def check(
        self, replicas: Sequence[Replica], containers: Iterable[Container]
    ) -> list[StaleMount]:
        """Find the bind mounts whose source on the host was deleted or replaced.

        Containers whose source was replaced are stored in `restarts`. The other stale mounts are
        returned, once each, for the caller to report. The first check only reports, so that an
        upgrade of the daemon restarts no container.
        """
        stale = set(_find_stale_mounts(replicas, containers))
        replaced = {e for e in stale - self._tolerated if e.new_inode and self.has_checked}
        unreported = stale - replaced - self._tolerated
        self.restarts = {each.process_key: each.source for each in replaced}
        self.has_checked = True
        self._tolerated = frozenset(stale - replaced)
        return sorted(unreported, key=lambda each: (each.slot, each.source))


def _find_stale_mounts(
    replicas: Sequence[Replica], containers: Iterable[Container]
) -> Iterator[StaleMount]:
    for container in containers:
        workloads = (each.workload for each in replicas if each.slot == container.slot)
        mounts = {mount for each in workloads for mount in _host_mounts(each)}
        if not (mounts and container.is_running):
            continue
        # The daemon's sandbox denies /proc/PID/root, so the inodes cannot be compared.
        table = files.read_small_file_or_empty(f"/proc/{container.pid}/mountinfo")
        for source, target in mounts:
            if mountinfo.is_source_deleted(table, source, os.path.normpath(target)):
                yield StaleMount(
                    slot=container.slot,
                    process_key=container.process_key,
                    source=source,
                    new_inode=_new_inode(source),
                )


def _host_mounts(workload: Workload) -> Iterator[ContainerMount]:
    for volume in workload.volumes:
        if is_host_path(volume.source):
            yield ContainerMount(os.path.normpath(volume.source), volume.target)
    for entry in workload.devices:
        if not cdi.is_name(entry):
            device = device_files.parse_mapping(entry)
            yield ContainerMount(device.source, device.inside)


def _new_inode(source: str) -> int:
    with suppress(OSError):
        status = devfs.visible_path(source).stat()
        return 0 if stat.S_ISREG(status.st_mode) else status.st_ino
    return 0
