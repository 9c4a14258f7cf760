"""Deletes the files of a volume that match a pattern. This works even on a full disk.

A container may change the volume meanwhile. Folders are therefore opened by file descriptor and
symbolic links are never followed, so nothing outside the volume can be deleted.
"""

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress

from node.replication.engine.jobs import JobResult, RemoveFilesJob
from node.replication.engine.path_patterns import matches_name

LISTED_MAX = 20
FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def remove_files(job: RemoveFilesJob) -> JobResult:
    """Delete the files that match a job's pattern; return their count and the first paths."""
    listed: list[str] = []
    count = 0
    for parent, entry, path in _find(None, job.folder, job.pattern.split("/"), ""):
        is_folder = entry.is_dir(follow_symlinks=False)
        printable = path.encode(errors="replace").decode() + ("/" if is_folder else "")
        listed = sorted([*listed, printable])[:LISTED_MAX]
        count += 1
        if job.is_dry_run:
            continue
        if is_folder:
            shutil.rmtree(entry.name, dir_fd=parent)
        else:
            with suppress(FileNotFoundError):
                os.unlink(entry.name, dir_fd=parent)
    if not job.is_dry_run:
        os.sync()  # ext4 reuses blocks only after a journal commit
    return JobResult(matches=tuple(listed), match_count=count)


def _find(
    parent: int | None, name: str, steps: Sequence[str], prefix: str
) -> Iterator[tuple[int, os.DirEntry[str], str]]:
    folder = os.open(name, FOLDER_FLAGS, dir_fd=parent)
    try:
        with os.scandir(folder) as entries:
            for entry in (each for each in entries if matches_name(each.name, steps[0])):
                if len(steps) == 1:
                    yield folder, entry, prefix + entry.name
                elif entry.is_dir(follow_symlinks=False):
                    yield from _find(folder, entry.name, steps[1:], f"{prefix}{entry.name}/")
    finally:
        os.close(folder)
