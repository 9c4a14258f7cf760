"""Two devices of three swap their addresses, as they can after a reset of the DHCP server."""

import subprocess
from collections.abc import Iterator

import pytest

from tests.support import labs
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
APP = """name = "app"
[workload.api]
image = "REGISTRY/web:1"
require = { role = "api" }
serves = [80]
[workload.client]
image = "REGISTRY/web:1"
require = { role = "client" }
"""


def can_call(lab: Lab) -> bool:
    return bool(lab.run("n1", "podman exec $(podman ps -q) timeout 3 wget -qO- http://api/ || :"))


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("swap"), "--nodes", "3") as lab:
        lab.edgectl("node", "label", "n1", "role=client")
        lab.edgectl("node", "label", "n3", "role=api")
        lab.edgectl("deploy", lab.manifest("app", APP), "--yes")
        wait(lambda: can_call(lab), "the tunnel", every=1)
        yield lab


def assign_addresses(lab: Lab, **owners: str) -> None:
    """Give devices the original addresses of others, at the same moment."""
    batches = (
        f"printf 'address flush dev eth0\\naddress add {lab.address(owner)}/24 dev eth0\\n'"
        f" | nsenter --net=/run/netns/{lab.name}-{node} ip -4 -batch - &"
        for node, owner in owners.items()
    )
    subprocess.run(["sh", "-c", f"{' '.join(batches)} wait"], check=True)
    for node, owner in owners.items():
        assert lab.address(owner) in lab.run(node, "ip address show dev eth0")


def test_doctor_reports_a_peer_without_a_direct_path(lab: Lab):
    def is_reported() -> bool:
        return "no direct path to n3" in lab.edgectl("doctor", code=None).stdout

    lab.run("n1", f"ip route add blackhole {lab.address('n3')}")
    try:
        wait(is_reported, "the problem", within=90, every=10)
    finally:
        lab.run("n1", f"ip route delete blackhole {lab.address('n3')}")
    wait(lambda: not is_reported(), "the end of the problem", every=5)


@pytest.mark.parametrize("has_hub", [False, True])
def test_traffic_resumes_after_a_swap(lab: Lab, has_hub: bool):
    if not has_hub:
        lab.cut_hub_and_broker()
    try:
        assign_addresses(lab, n1="n3", n3="n1")
        wait(lambda: can_call(lab), "the tunnel", every=1)
    finally:
        assign_addresses(lab, n1="n1", n3="n3")
        lab.lab("heal")
        wait(lambda: can_call(lab), "the tunnel at the old addresses", within=120, every=1)
