"""A device finds out whether it can read packs."""

import subprocess
import sys

import pytest

CHECK = """
import sys
if {is_missing}:
    sys.modules["backports"] = sys.modules["_zstd"] = None
import node.images.registry_proxy.server
from node.device import zstd_support
assert zstd_support.can_read_packs() is not {is_missing}
assert "edge.blobs.packs" not in sys.modules
"""


@pytest.mark.parametrize("is_missing", [False, True])
def test_registry_proxy_starts_without_zstd(is_missing: bool) -> None:
    subprocess.run([sys.executable, "-c", CHECK.format(is_missing=is_missing)], check=True)
