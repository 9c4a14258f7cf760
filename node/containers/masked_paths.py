"""Computes the paths to hide when a container mounts a parent of Tutti's or Podman's folders.

Mounting ``/:/host`` is legitimate, but must not expose Tutti's or Podman's state. Each
such folder is masked in the container by an empty read-only one. Paths here are plain
strings with symlinks already resolved.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from edge.trust.host_access import is_path_within_folder


class ContainerMount(NamedTuple):
    """A mount's host path ("" for a named volume) and its path in the container."""

    source: str
    target: str


def paths_to_mask(mounts: Sequence[ContainerMount], private: Iterable[str]) -> tuple[str, ...]:
    """Return the container paths to mask so that ``private`` folders stay hidden."""
    paths = {
        _below(mount.target, folder.removeprefix(mount.source.rstrip("/")))
        for mount in mounts
        for folder in private
        if mount.source and folder != mount.source and is_path_within_folder(folder, mount.source)
        if _is_visible(mount, folder, mounts)
    }
    return tuple(sorted(each for each in paths if not _is_inside(each, paths)))


def masked_host_paths(mounts: Iterable[ContainerMount], masks: Iterable[str]) -> tuple[str, ...]:
    """Return the host folders that are hidden by masking these container paths."""
    return tuple(
        _below(mount.source, mask.removeprefix(mount.target.rstrip("/")))
        for mask in masks
        for mount in mounts
        if mount.source and is_path_within_folder(mask, mount.target)
    )


def _is_visible(mount: ContainerMount, folder: str, mounts: Iterable[ContainerMount]) -> bool:
    """Return whether a host folder shows through ``mount``, with no other mount covering it."""
    path = _below(mount.target, folder.removeprefix(mount.source.rstrip("/")))
    return not any(
        is_path_within_folder(path, other.target)
        and is_path_within_folder(other.target, mount.target)
        for other in mounts
        if other.target != mount.target
    )


def _below(target: str, rest: str) -> str:
    return f"{target.rstrip('/')}{rest}"


def _is_inside(path: str, masks: Iterable[str]) -> bool:
    """Return whether a path lies inside another masked path, where nothing can be mounted."""
    return any(path != other and is_path_within_folder(path, other) for other in masks)
