"""Restores the hard links of a copy that becomes a volume, or is exported.

In a copy, each name of a file is a file of its own, so that journals and restore points can change
one path without affecting another. The names share the attribute `LINK_XATTR` instead.
"""

import errno
import hashlib
import os
import shutil
from pathlib import Path

from edge.util import xattrs
from node.replication.engine.applier import sync_file_system
from node.replication.engine.operations import LINK_XATTR

SCRATCH_FOLDER = "links"


def restore_links(volume: Path) -> None:
    """Link the marked files of a volume in a copy's folder. Repeat it if it was interrupted."""
    scratch = volume.parents[1] / SCRATCH_FOLDER
    shutil.rmtree(scratch, ignore_errors=True)
    for _, _, names, folder in os.fwalk(os.fsencode(volume), onerror=_raise):
        groups = {name: group for name in names if (group := _read_group(folder, name))}
        if not groups:
            continue
        scratch.mkdir(exist_ok=True)
        before = os.fstat(folder)
        for name, group in groups.items():
            _link(folder, name, scratch / group)
        os.utime(folder, ns=(before.st_atime_ns, before.st_mtime_ns))
    if scratch.exists():
        sync_file_system(volume)  # the marks must outlast a power cut until the links do
        for first in scratch.iterdir():
            os.removexattr(first, LINK_XATTR)
            first.unlink()
        scratch.rmdir()
        sync_file_system(volume)


def _raise(error: OSError) -> None:
    raise error


def _read_group(folder: int, name: bytes) -> str:
    """Return a name for the files that were one with this file, or "" if it is not marked."""
    try:
        mark = os.getxattr(xattrs.entry_path(folder, name), LINK_XATTR, follow_symlinks=False)
    except OSError as error:
        if error.errno not in {errno.ENODATA, errno.ENOTSUP}:
            raise
        return ""
    status = os.lstat(name, dir_fd=folder)
    identity = (mark, status.st_size, status.st_mtime_ns, status.st_mode, status.st_uid)
    return hashlib.sha256(repr(identity).encode()).hexdigest()


def _link(folder: int, name: bytes, first: Path) -> None:
    """Replace a file with a link to ``first``, or make it the first of its group."""
    if not first.exists():
        os.link(name, first, src_dir_fd=folder, follow_symlinks=False)
    elif first.stat().st_ino != os.lstat(name, dir_fd=folder).st_ino:
        temporary = first.with_suffix(".new")
        try:
            temporary.hardlink_to(first)
        except OSError as error:
            if error.errno != errno.EMLINK:
                raise
            return  # this file system allows fewer links, which must not stop a takeover
        os.rename(temporary, name, dst_dir_fd=folder)
