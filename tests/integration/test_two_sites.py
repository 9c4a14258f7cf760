"""Containers of two sites call each other: both behind routers, the relay between."""

from collections.abc import Iterator

import pytest

from hub.settings import RELAY_PORT
from tests.support import hearing, inside, labs
from tests.support.labs import Lab, wait
from tests.support.routers import routers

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
    with labs.lab(folder, "--nodes", "5", "--site", "a:3,b:2") as made, routers(made, A, B):
        for name, text in (("shop", SHOP), ("reports", REPORTS)):
            words = ("deploy", made.manifest(name, text), "--yes")
            wait(  # behind a new router devices are away for a moment
                lambda w=words: made.edgectl(*w, code=None).returncode == 0, name
            )
        yield made


def asked(lab: Lab, node: str, workload: str, url: str) -> str:
    """What a copy of a workload of reports is answered."""
    ask = f"curl -s -m 5 {url} || true"
    return inside.run(lab, node, f"reports/{workload}@{node}", ask).split("\n")[0]


def test_a_service_is_called_from_another_site(lab: Lab) -> None:
    """By its name, from the device that has the way there and from its neighbour."""
    for node in (*B, *A):
        wait(lambda n=node: asked(lab, n, "daily", "http://db/") == DB, f"{node}: db")


def test_people_see_the_tunnel(lab: Lab) -> None:
    """That it is there, and that both sites hear each other."""
    for word in ("linked to site b via the relay", "relay link to site b is up"):
        wait(lambda w=word: w in lab.edgectl("events", "-l", "site=a").stdout, word)


def test_between_the_sites_everything_is_sealed(lab: Lab) -> None:
    """Whoever listens on the way finds no word of it, and neither does the relay."""

    def call() -> None:
        for _ in range(5):
            assert asked(lab, "n5", "daily", "http://db/") == DB

    heard = b"".join(hearing.frames(lab, "hub", call))
    assert RELAY.to_bytes(2) in heard
    assert b"HTTP/1" not in heard
    assert b"web 1 on" not in heard


def test_large_answers_come_through_a_narrow_line(lab: Lab) -> None:
    """Phone networks and tunnels of providers have less room for a packet."""
    (node,) = [row["node"] for row in lab.rows("ps") if row["replica"] == "db.1"]
    copy = "/bin/busybox cp /bin/busybox /www/large"
    lab.run(node, f"podman exec tutti-shop_db.1_r1 {copy}")
    lab.run("n4", "ip link set eth0 mtu 1360")
    try:
        told = "--output /dev/null --write-out '%{size_download}' http://db/large"
        assert int(asked(lab, "n4", "daily", told)) > 500_000
    finally:
        lab.run("n4", "ip link set eth0 mtu 1500")


def test_what_is_not_opened_stays_closed(lab: Lab) -> None:
    """By name and by address, for other workloads and other services."""
    hosts = lab.machine("n4") / "state" / "network" / "tutti-reports_daily_n4_r1"
    lines = (hosts / "hosts").read_text().splitlines()
    address = next(line.split()[0] for line in lines if line.endswith("\tdb"))
    for node in B:
        assert asked(lab, node, "weekly", f"http://{address}/") == ""
        assert asked(lab, node, "daily", "http://cache/") == ""


@pytest.mark.long
def test_a_relay_that_ended_is_back(lab: Lab) -> None:
    """It has forgotten who is where, and hears it from those who go on talking."""
    ours = f"$(ip netns pids {lab.name}-hub)"
    find = f"for p in {ours}; do grep -q hub[.]relay /proc/$p/cmdline && echo $p; done"
    (before,) = lab.run("hub", f"{find}; true").split()
    lab.run("hub", f"kill {before}")
    wait(lambda: asked(lab, "n5", "daily", "http://db/") == DB, "db through a new one")
    assert lab.run("hub", f"{find}; true") not in {"", before}


@pytest.mark.long
def test_a_neighbour_takes_the_way_of_a_lost_device(lab: Lab) -> None:
    """The hub sees the loss, and tells both sites who meets there now."""
    lab.lab("kill", "n4")
    wait(lambda: asked(lab, "n5", "daily", "http://db/") == DB, "db by another way", within=180)
