"""Reads and writes extended attributes, which include POSIX ACLs, and names them in tar files."""

import errno
import os
from collections.abc import Iterable

Xattrs = tuple[tuple[bytes, bytes], ...]
"""Names and values, sorted by name."""
ACL_NAMES = frozenset({b"system.posix_acl_access", b"system.posix_acl_default"})
HOST_PREFIXES = (
    b"security.selinux",
    b"security.SMACK",
    b"security.ima",
    b"security.evm",
    b"btrfs.",
)
"""These describe the host or its file system, which sets them again, so they are never read."""
RESERVED_PREFIX = b"user.tutti."
WRAPPED_PREFIX = RESERVED_PREFIX + b"restore."
PAX_PREFIX = "SCHILY.xattr."
REFUSED_ERRNOS = frozenset({errno.ENOTSUP, errno.ENOSPC, errno.E2BIG, errno.ERANGE, errno.EINVAL})
"""The errors of a file system that has no such attributes, or no room for them in the inode."""


def is_unprivileged(name: bytes) -> bool:
    """Return whether a file's owner may set an attribute, so that it grants no privilege."""
    return name in ACL_NAMES or (name.startswith(b"user.") and b"\0" not in name)


def entry_path(parent: int | None, name: bytes) -> bytes:
    """Return a path for an entry of an open folder, as these system calls take no ``dir_fd``."""
    return name if parent is None else b"/proc/self/fd/%d/%b" % (parent, name)


def read(target: int | bytes, *, follow: bool = False) -> Xattrs:
    """Return the attributes of an open file or a path; none on a system that lacks them."""
    if not hasattr(os, "listxattr"):
        return ()
    follow = follow or isinstance(target, int)
    try:
        if not (listed := os.listxattr(target, follow_symlinks=follow)):
            return ()
        names = (e for e in sorted(map(os.fsencode, listed)) if not e.startswith(HOST_PREFIXES))
        return tuple((each, os.getxattr(target, each, follow_symlinks=follow)) for each in names)
    except OSError as error:
        if error.errno == errno.ENODATA:  # one was removed meanwhile
            return read(target, follow=follow)
        if error.errno != errno.ENOTSUP:
            raise
    return ()


def write(target: int | bytes, wanted: Xattrs) -> bool:
    """Replace an entry's unprivileged attributes; return False if the file system refuses one."""
    follow = isinstance(target, int)
    present = read(target)
    if present == wanted:
        return True
    for name, _ in (each for each in present if each not in wanted and is_unprivileged(each[0])):
        os.removexattr(target, name, follow_symlinks=follow)
    is_complete = True
    for name, value in (e for e in wanted if e not in present and is_unprivileged(e[0])):
        try:
            os.setxattr(target, name, value, follow_symlinks=follow)
        except OSError as error:
            if error.errno not in REFUSED_ERRNOS:
                raise
            is_complete = False
    return is_complete


def to_pax_headers(attributes: Xattrs) -> dict[str, str]:
    """Return the headers with which GNU tar stores attributes, without Tutti's own ones."""
    return {
        PAX_PREFIX + _text(name).replace("%", "%25").replace("=", "%3D"): _text(value)
        for name, value in attributes
        if not name.startswith(RESERVED_PREFIX)
    }


def wrap_pax_headers(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Disguise the attributes that Podman would not extract as user attributes, for `unwrap`.

    It skips ACLs and empty values, and does not decode names.
    """
    wrapped = {}
    for key, value in headers:
        name = os.fsencode(key.removeprefix(PAX_PREFIX))
        is_skipped = name in ACL_NAMES or not value or b"%" in name
        if key.startswith(PAX_PREFIX) and is_unprivileged(name) and is_skipped:
            wrapped[PAX_PREFIX + _text(WRAPPED_PREFIX + name)] = f"={value}"
        else:
            wrapped[key] = value
    return wrapped


def unwrap(attributes: Xattrs) -> Xattrs:
    """Return the attributes that `wrap_pax_headers` has disguised, and all others."""
    plain = dict(each for each in attributes if not each[0].startswith(RESERVED_PREFIX))
    for name, value in attributes:
        if name.startswith(WRAPPED_PREFIX):
            original = name.removeprefix(WRAPPED_PREFIX).replace(b"%3D", b"=").replace(b"%25", b"%")
            plain[original] = value[1:]
    return tuple(sorted(plain.items()))


def _text(raw: bytes) -> str:
    return raw.decode(errors="surrogateescape")
