"""Calls between two sites behind NAT routers, through the hub's UDP relay."""

import re
import sys
from collections.abc import Iterator

import pytest

from hub.settings import RELAY_PORT
from tests.support import container_network, labs, packet_capture
from tests.support.labs import Lab, wait
from tests.support.routers import routers

pytestmark = pytest.mark.long

SHOP = """
name = "shop"

[workload.db]
image = "REGISTRY/web:1"
sites = ["a"]
serves = [80]
accepts = ["reports/daily"]
reach = "fleet"

[workload.cache]
image = "REGISTRY/web:1"
sites = ["a"]
serves = [80]
accepts = ["reports/daily"]
"""
REPORTS = """
name = "reports"

[workload.daily]
image = "REGISTRY/web:1"
every = "*"
calls = ["shop/db", "shop/cache"]

[workload.weekly]
image = "REGISTRY/web:1"
every = "*"
"""
DB = "web 1 on db-1"
A, B = ("n1", "n2", "n3"), ("n4", "n5")
RELAY = RELAY_PORT


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """Three devices at one site, two at the other one."""
    folder = tmp_path_factory.mktemp("sites")
    with labs.lab(folder, "--nodes", "5", "--site", "a:3,b:2") as lab, routers(lab, A, B):
        for name, text in (("shop", SHOP), ("reports", REPORTS)):
            words = ("deploy", lab.manifest(name, text), "--yes")
            wait(  # behind a new router devices are away for a moment
                lambda w=words: lab.edgectl(*w, code=None).returncode == 0, name
            )
        yield lab


def response(lab: Lab, node: str, workload: str, url: str) -> str:
    """Return the response that a replica of reports gets."""
    ask = f"curl -s -m 5 {url} || true"
    return container_network.run(lab, node, f"reports/{workload}@{node}", ask).split("\n")[0]


def test_a_service_is_called_from_another_site(lab: Lab) -> None:
    """It works from the site gateway and from its neighbours."""
    for node in (*B, *A):
        wait(lambda n=node: response(lab, n, "daily", "http://db/") == DB, f"{node}: db")


def test_gateways_answer_the_probe_of_the_upgrade_gate(lab: Lab) -> None:
    addresses = [
        re.findall(r"wgt\S+ +inet ([\d.]+)", lab.run(e, "ip -o addr")) for e in (A[0], B[0])
    ]
    (source,), (target,) = addresses
    probe = f"asyncio.run(wireguard.probe({source!r}, {target!r}))"
    code = f"import asyncio; from node.network import wireguard; print({probe})"
    wait(lambda: "True" in lab.run(A[0], f'{sys.executable} -c "{code}"'), "an answer")


def test_events_report_the_site_link(lab: Lab) -> None:
    for word in ("linked to site b via the hub's relay", "relay link to site b is up"):
        wait(lambda w=word: w in lab.edgectl("events", "-l", "site=a").stdout, word)


def test_traffic_between_sites_is_encrypted(lab: Lab) -> None:

    def call() -> None:
        for _ in range(5):
            assert response(lab, "n5", "daily", "http://db/") == DB

    captured = b"".join(packet_capture.frames(lab, "hub", call))
    assert RELAY.to_bytes(2) in captured
    assert b"HTTP/1" not in captured
    assert b"web 1 on" not in captured


def test_large_responses_pass_a_small_mtu(lab: Lab) -> None:
    """Mobile networks and provider tunnels have a smaller MTU."""
    (node,) = [row["node"] for row in lab.rows("ps") if row["replica"] == "db.1"]
    copy = "/bin/busybox cp /bin/busybox /www/large"
    lab.run(node, f"podman exec tutti-shop_db.1_r1 {copy}")
    lab.run("n4", "ip link set eth0 mtu 1360")
    try:
        arguments = "--output /dev/null --write-out '%{size_download}' http://db/large"
        assert int(response(lab, "n4", "daily", arguments)) > 500_000
    finally:
        lab.run("n4", "ip link set eth0 mtu 1500")


def test_services_without_fleet_reach_or_permission_stay_closed(lab: Lab) -> None:
    hosts = lab.machine("n4") / "state" / "network" / "tutti-reports_daily_n4_r1"
    lines = (hosts / "hosts").read_text().splitlines()
    address = next(line.split()[0] for line in lines if line.endswith("\tdb"))
    for node in B:
        assert response(lab, node, "weekly", f"http://{address}/") == ""
        assert response(lab, node, "daily", "http://cache/") == ""


def test_relay_is_restarted_and_relearns_its_peers(lab: Lab) -> None:
    ours = f"$(ip netns pids {lab.name}-hub)"
    find = f"for p in {ours}; do grep -q hub[.]relay /proc/$p/cmdline && echo $p; done"
    (before,) = lab.run("hub", f"{find}; true").split()
    lab.run("hub", f"kill {before}")
    wait(lambda: response(lab, "n5", "daily", "http://db/") == DB, "db through a new one")
    assert lab.run("hub", f"{find}; true") not in {"", before}


def test_neighbour_replaces_a_lost_site_gateway(lab: Lab) -> None:
    """The hub notices the loss and sends both sites the new gateway."""
    lab.lab("kill", "n4")
    wait(lambda: response(lab, "n5", "daily", "http://db/") == DB, "db by another way", within=180)
