"""Build and boot an image with the exact commands from docs/guides/firmware.md."""

import pytest

from tests.support import firmware, labs
from tests.support.labs import wait

PAGE = """\
name = "page"

[workload.web]
image = "REGISTRY/web:1"
sites = ["store-7"]
ports = ["8081:80"]
"""


@pytest.mark.timeout(3600)
@pytest.mark.work
def test_documented_image_enrols_and_runs_a_workload(tmp_path):
    """No manual step is needed between power-on and the first container."""
    with labs.lab(tmp_path, "--nodes", "1") as lab, firmware.boot_as_documented(lab) as address:
        ready = "the device to be ready"
        wait(lambda: firmware.members(lab, "store-7"), ready, within=firmware.JOINS_WITHIN)
        manifest = lab.manifest("page", PAGE)
        lab.edgectl("deploy", manifest, "--yes", "--timeout", "20m")
        firmware.wait_for_answer(f"http://{address}:8081/")
