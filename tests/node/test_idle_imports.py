"""The idle daemon does not load libraries that only some transfers need."""

import subprocess
import sys

CHECK = """
import sys
import node.cli, node.daemon
from node.containers.podman_api import PodmanApi
PodmanApi("unix:///nonexistent").preload_client_library()
print(*sys.modules)
"""


def test_idle_daemon_imports_neither_tarfile_nor_zstd() -> None:
    loaded = set(subprocess.check_output([sys.executable, "-c", CHECK], text=True).split())
    assert "podman.api.client" in loaded
    assert not loaded & {"tarfile", "backports.zstd", "compression.zstd"}
