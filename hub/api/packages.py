"""The Debian packages for devices that the hub serves without authentication.

They contain nothing secret. A device verifies the digest that an operator gave it, so
it detects a hub that serves a different file.
"""

import re
import sys
from collections.abc import Iterable
from pathlib import Path

PACKAGE_NAME_PATTERN = re.compile(r"tutti-node_[\w.+~-]{1,64}_[a-z0-9]{1,16}\.deb", re.ASCII)
PACKAGES_FOLDER = "packages"
"""Subfolder of the hub's state folder where an administrator can add device packages."""
BUNDLED_PACKAGES_FOLDER = Path(sys.prefix) / "share" / "packages"
"""Folder with the device packages that ship inside the hub's own package."""


def list_packages(folders: Iterable[Path]) -> tuple[str, ...]:
    """Return the sorted file names of all available packages."""
    names = {path.name for folder in folders for path in folder.glob("*.deb")}
    return tuple(sorted(name for name in names if PACKAGE_NAME_PATTERN.fullmatch(name)))


def find_package_file(name: str, folders: Iterable[Path]) -> Path | None:
    """Return a package's path, or None if the name is invalid or not found."""
    if not PACKAGE_NAME_PATTERN.fullmatch(name):
        return None
    paths = (folder / name for folder in folders)
    return next((path for path in paths if path.is_file()), None)
