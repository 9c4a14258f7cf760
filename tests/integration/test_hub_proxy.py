"""The hub proxy: a neighbour forwards traffic for a device that cannot reach the hub."""

from collections.abc import Iterator

import pytest

from tests.support import manual_node, sites
from tests.support.blocked_uplinks import BLOCK_HUB, TIMEOUT, state
from tests.support.labs import Lab, wait

WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80"]
"""

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    """Two devices; n2 reaches neither hub nor broker."""
    with lab_pool.lease(__file__, nodes=2) as lab:
        places = ", ".join(f"{lab.prefix}.{number}" for number in (2, 3))
        rules = BLOCK_HUB.format(places=places)
        lab.run("n2", f"nft -f - <<'X'\n{rules}\nX")
        yield lab


def test_device_reports_and_deploys_through_a_neighbour(lab: Lab) -> None:
    """It must first notice that its direct connection is dead."""
    wait(lambda: state(lab, "n2") != "ready", "n2 to be missed", within=TIMEOUT)
    wait(lambda: state(lab, "n2") == "ready", "n2 to be back", within=TIMEOUT)
    assert "through a neighbour" in lab.run("n2", "edge-node status")
    lab.edgectl("deploy", lab.manifest("web", WEB))
    assert lab.fetch("n2") == "web 1 on web-n2"


def test_restarted_device_reports_and_deploys_through_a_neighbour(lab: Lab) -> None:
    manual_node.end_daemon(lab, "n2")
    lab.lab("start", "n2")

    def is_proxied() -> bool:
        return "through a neighbour" in sites.status(lab, "n2").get("hub", "")

    wait(is_proxied, "n2 to use the proxy", within=TIMEOUT)
    wait(lambda: state(lab, "n2") == "ready", "n2 to be back", within=TIMEOUT)
    assert "through a neighbour" in lab.run("n2", "edge-node status")
    second = WEB.replace('name = "web"', 'name = "second"').replace("8080", "8081")
    lab.edgectl("deploy", lab.manifest("second", second))
    assert lab.fetch("n2", port=8081).startswith("web 1 on ")


def test_new_device_enrols_through_a_neighbour(lab: Lab) -> None:
    """The token names the neighbour as its hub."""
    manual_node.end_daemon(lab, "n2")
    door = f"https://{lab.address('n1')}:8445"
    text = lab.edgectl("token", "create", "--site", "lab", "--hub", door).stdout
    join = lab.folder / "join.toml"
    join.write_text(text)
    with manual_node.manual_device(lab, "n2", "late", join) as device:
        device.start()
        wait(device.is_ready, "it to join", within=TIMEOUT)
