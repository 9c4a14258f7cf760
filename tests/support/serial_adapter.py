"""A device node that stands for a USB serial adapter."""

import os
import shutil
import stat
import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def stick():
    """A serial line under a name by-id, in the machine's real /dev.

    The kernel's log stands for it: a device that no container may open by default.
    """
    folder = Path(tempfile.mkdtemp(prefix="tutti-", dir="/dev"))
    for name, minor in (("ttyUSB0", 11), ("ttyUSB1", 7)):
        node = folder / name
        os.mknod(node, stat.S_IFCHR, os.makedev(1, minor))
        os.chown(node, 0, 4321)
        node.chmod(0o660)
    (folder / "by-id").symlink_to("ttyUSB0")
    yield folder / "by-id"
    shutil.rmtree(folder)
