"""The idle daemon does not load libraries that only some transfers need."""

import subprocess
import sys

CHECK = """
import sys
from contextlib import suppress
from node import entry_point
sys.argv = ["edge-node", "--version"]
with suppress(SystemExit):
    entry_point.main()
import node.daemon
from node.containers.podman_api import PodmanApi
PodmanApi("unix:///nonexistent").preload_client_library()
print(*sys.modules)
"""


def test_idle_daemon_imports_no_unused_archive_library() -> None:
    loaded = set(subprocess.check_output([sys.executable, "-c", CHECK], text=True).split())
    assert "podman.api.client" in loaded
    assert not loaded & {"tarfile", "backports.zstd", "compression.zstd", "bz2", "lzma"}
