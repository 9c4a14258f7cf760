"""Creates and compares extended attributes, ACLs and hard links. It shares no code with Tutti."""

import os
import struct
from pathlib import Path

_ANYONE = 0xFFFFFFFF
_ENTRIES = ((1, 7, _ANYONE), (2, 5, 1234), (4, 0, _ANYONE), (16, 5, _ANYONE), (32, 0, _ANYONE))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *each) for each in _ENTRIES)
"""Lets the user 1234 read."""
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)
"""``cap_net_raw=ep``."""


def add_metadata(root: Path) -> None:
    (root / "plain").write_text("plain")
    (root / "shared").mkdir()
    (root / "a").write_text("linked")
    (root / "b").hardlink_to(root / "a")
    (root / "shared" / "c").hardlink_to(root / "a")
    os.setxattr(root, "user.top", b"folder")
    os.setxattr(root / "a", "user.owner", b"anna")
    os.setxattr(root / "a", "user.x=%3D", b"\0\xff\n")
    os.setxattr(root / "a", "user.empty", b"")
    os.setxattr(root / "a", "system.posix_acl_access", ACL)
    os.setxattr(root / "shared", "system.posix_acl_default", ACL)
    (root / "shared" / "inherited").write_text("inherited")


def metadata(root: Path) -> dict[str, tuple[dict[str, bytes], int, list[str]]]:
    """Return each entry's extended attributes, mode, and the names of its inode."""
    paths = {str(each.relative_to(root)): each for each in (root, *root.rglob("*"))}
    return {
        name: (
            {e: os.getxattr(path, e) for e in os.listxattr(path) if e != "security.selinux"},
            path.stat().st_mode,
            sorted(other for other in paths if paths[other].samefile(path)),
        )
        for name, path in paths.items()
    }
