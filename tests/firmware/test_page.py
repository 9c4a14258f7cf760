"""The image that docs/firmware.md builds, word for word: it joins, and it works."""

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
def test_the_image_of_the_page_joins_and_works(tmp_path):
    """No hand, no key pressed between power and the first container."""
    with labs.lab(tmp_path, "--nodes", "1") as lab, firmware.by_the_page(lab) as address:
        ready = "the device of the page is ready"
        wait(lambda: firmware.members(lab, "store-7"), ready, within=firmware.JOINS_WITHIN)
        manifest = lab.manifest("page", PAGE)
        lab.edgectl("deploy", manifest, "--yes", "--timeout", "20m")
        firmware.wait_for_answer(f"http://{address}:8081/")
