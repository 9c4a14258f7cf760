"""The files that a container has written outside its volumes, which go with the container."""

import posixpath
from collections.abc import Collection, Iterable

from edge.text_utils import to_single_line

PODMAN_PATHS = ("/etc/mtab", "/etc/passwd", "/etc/group", "/run/podman-init")
"""Podman creates or edits these files itself."""
TEMPORARY_FOLDERS = ("/run/", "/var/run/", "/var/lock/", "/tmp/", "/var/cache/")  # noqa: S108
TEMPORARY_SUFFIXES = (".pid", ".lock", ".sock", ".socket", ".pyc")
NAMED_FILES_MAX = 4
PATH_LENGTH_MAX = 60


def select_written_files(changes: Collection[str], mount_points: Iterable[str]) -> tuple[str, ...]:
    """Return the paths from ``podman diff`` that are neither mount points nor parent folders."""
    ignored = {"/", *PODMAN_PATHS, *map(posixpath.normpath, mount_points)}
    ignored |= {posixpath.dirname(path) for path in (*changes, *ignored)}
    return tuple(sorted(set(changes) - ignored))


def is_temporary(path: str) -> bool:
    """Return whether a program should expect to lose this file, as at a reboot."""
    return f"{path}/".startswith(TEMPORARY_FOLDERS) or path.endswith(TEMPORARY_SUFFIXES)


def describe_loss(paths: Collection[str] | None) -> str:
    """Describe what recreating a container deletes; ``paths`` is None if that is unknown."""
    summary = "recreating the container deletes the files that it wrote outside its volumes"
    if paths is None:
        return f"{summary}; Podman cannot list them"
    if not paths:
        return "the container wrote no files outside its volumes"
    named = sorted(paths, key=is_temporary)[:NAMED_FILES_MAX]
    listed = ", ".join(to_single_line(path, PATH_LENGTH_MAX) for path in named)
    more = f" and {len(paths) - len(named)} more" if len(paths) > len(named) else ""
    return f"{summary}: {listed}{more}"
