"""Decides for which of an image's `VOLUME` paths a device creates a volume.

Devices and `edgectl` apply the same rule, so a deploy preview matches what a device does.
"""

import posixpath
from collections.abc import Iterable

from edge.model import Workload


def normalize_volume_path(path: str) -> str:
    """Return a `VOLUME` path as mounted: ``/data/`` and ``data`` are ``/data``."""
    return posixpath.normpath(f"/{path.lstrip('/')}")


def unmounted_volume_paths(workload: Workload, declared: Iterable[str]) -> tuple[str, ...]:
    """Return the image's `VOLUME` paths that the workload mounts nothing on.

    The device creates a volume for each. Only a volume or tmpfs on exactly the same
    path replaces an image volume; one on a parent folder does not. Jobs and functions
    start empty on every run.
    """
    if workload.run or workload.disk:
        return ()
    covered = {each.target for each in workload.volumes}
    covered |= {each.target for each in workload.tmpfs} | workload.mounts.keys()
    covered |= workload.image_mounts.keys()
    mounted = {*map(normalize_volume_path, covered), "/"}
    return tuple(sorted(set(map(normalize_volume_path, declared)) - mounted))
