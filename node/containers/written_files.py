"""The files that a container has written outside its volumes, which go with the container."""

import posixpath
import re
from collections.abc import Collection, Iterable

from edge.util.text_utils import to_single_line

PODMAN_PATHS = ("/etc/mtab", "/etc/passwd", "/etc/group", "/run/podman-init")
"""Podman creates or edits these files itself."""
TEMPORARY_PATTERN = (
    r"^(/var)?/(run|tmp)/|^/var/(lock|cache|log)/|/\.cache/|/$"
    r"|[./](pid|lock|sock|socket)$|\.(pyc|tmp)$|\.log(\.\d+)?$"
)
"""The path of a folder without files ends in a slash."""
DATABASE_SUFFIXES = (".db", ".sqlite", ".sqlite3", ".duckdb", ".rdb", ".aof", "/PG_VERSION")
"""These files are data even in a temporary folder."""
NAMED_FILES_MAX = 4
PATH_LENGTH_MAX = 60


def select_written_files(changes: Collection[str], mount_points: Iterable[str]) -> tuple[str, ...]:
    """Return the paths from ``podman diff`` that are neither mount points nor parent folders."""
    ignored = {"/", *PODMAN_PATHS, *map(posixpath.normpath, mount_points)}
    ignored |= {posixpath.dirname(path) for path in (*changes, *ignored)}
    return tuple(sorted(set(changes) - ignored))


def is_temporary(path: str) -> bool:
    """Return whether a path is a temporary, lock, PID, cache or log file, or an empty folder."""
    return bool(re.search(TEMPORARY_PATTERN, path)) and not path.endswith(DATABASE_SUFFIXES)


def may_hold_data(paths: Collection[str] | None) -> bool:
    """Return whether only an operator may delete these files; None means that they are unknown."""
    return paths is None or not all(map(is_temporary, paths))


def describe_recreation(slot: str, paths: Collection[str] | None) -> str:
    """Name the command that recreates a container, and the data that it deletes."""
    data = [path for path in paths or () if not is_temporary(path)]
    lost = _list_paths(data) or "the files outside its volumes"
    return f"`edgectl restart {slot} --recreate`, which deletes {lost}"


def describe_loss(paths: Collection[str] | None) -> str:
    """Describe what recreating a container deletes; ``paths`` is None if that is unknown."""
    summary = "recreating the container deletes the files that it wrote outside its volumes"
    if paths is None:
        return f"{summary}; Podman cannot list them"
    if not paths:
        return "the container wrote no files outside its volumes"
    return f"{summary}: {_list_paths(paths)}"


def _list_paths(paths: Collection[str]) -> str:
    named = sorted(paths, key=is_temporary)[:NAMED_FILES_MAX]
    listed = ", ".join(to_single_line(path, PATH_LENGTH_MAX) for path in named)
    more = f" and {len(paths) - len(named)} more" if len(paths) > len(named) else ""
    return f"{listed}{more}"
