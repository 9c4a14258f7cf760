"""Per-site replicas and co-location groups, with failover while hub and broker are down."""

import json
from collections.abc import Iterator

import pytest

from tests.support import container_network, labs, sites
from tests.support.labs import Lab, wait
from tests.support.sites import answering

pytestmark = pytest.mark.long

IOT = """
name = "iot"

[workload.broker]
image = "REGISTRY/web:1"
every = "site"
ports = ["8080:80"]
serves = [80]

[workload.till]
image = "REGISTRY/web:1"
every = "site"
sites = ["a"]
failover = "strict"
lease = "4s"
ports = ["8081:80"]

[workload.reader]
image = "REGISTRY/web:1"
every = "*"
"""
SHOP = """
name = "shop"
together = true

[workload.db]
image = "REGISTRY/web:1"
ports = ["8082:80"]
sites = ["a"]

[workload.web]
image = "REGISTRY/web:1"
ports = ["8083:80"]
"""
A, B = ("n1", "n2", "n3"), ("n4", "n5")
BROKER_PORT, TILL_PORT, DB_PORT, WEB_PORT = 8080, 8081, 8082, 8083


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """Three devices at one site, two at the other one."""
    folder = tmp_path_factory.mktemp("each")
    with labs.lab(folder, "--nodes", "5", "--site", "a:3,b:2") as lab:
        for name, text in (("iot", IOT), ("shop", SHOP)):
            lab.edgectl("deploy", lab.manifest(name, text), "--yes")
        yield lab


def sole_responder(lab: Lab, site: tuple[str, ...], port: int) -> str:
    """The one device of a site that answers on a port."""
    responders = wait(lambda: len(now := answering(lab, site, port)) == 1 and now, "one")
    return str(responders[0])


def test_each_site_has_one_replica(lab: Lab) -> None:
    shown = {row["replica"]: row["node"] for row in lab.rows("ps")}
    assert shown["broker~a"] == sole_responder(lab, A, BROKER_PORT)
    assert shown["broker~b"] == sole_responder(lab, B, BROKER_PORT)
    assert shown["till~a"] == sole_responder(lab, A, TILL_PORT)
    assert answering(lab, B, TILL_PORT) == []


def test_callers_reach_the_replica_of_their_own_site(lab: Lab) -> None:
    for site, nodes in (("a", A), ("b", B)):
        for node in nodes:
            slot, ask = f"iot/reader@{node}", "curl -s -m 5 http://broker/ || true"
            wait(
                lambda n=node, s=slot, a=ask, at=site: container_network.run(
                    lab, n, s, a
                ).startswith(f"web 1 on broker-{at}"),
                f"{node} reaches the broker of {site}",
            )


def test_colocated_workloads_fail_over_together(lab: Lab) -> None:
    for machine in ("hub", "broker"):
        lab.lab("cut", machine)
    holder = sole_responder(lab, A, DB_PORT)
    assert sole_responder(lab, A, WEB_PORT) == holder
    lab.lab("kill", holder)
    left = tuple(node for node in A if node != holder)
    taker = sole_responder(lab, left, DB_PORT)
    assert sole_responder(lab, left, WEB_PORT) == taker
    lab.lab("boot", holder)
    wait(lambda: sites.see_each_other(lab, A), "all devices to see each other")
    assert (sole_responder(lab, A, DB_PORT), sole_responder(lab, A, WEB_PORT)) == (taker, taker)


def test_per_site_replica_fails_over_within_its_site(lab: Lab) -> None:
    other = sole_responder(lab, B, BROKER_PORT)
    for port in (BROKER_PORT, TILL_PORT):
        holder = sole_responder(lab, A, port)
        lab.lab("kill", holder)
        left = tuple(node for node in A if node != holder)
        taker = sole_responder(lab, left, port)
        lab.lab("boot", holder)
        assert (taker != holder, sole_responder(lab, A, port)) == (True, taker)
    assert answering(lab, B, BROKER_PORT) == [other]


def test_hub_learns_of_the_failover_and_drains_within_the_site(lab: Lab) -> None:
    for machine in ("hub", "broker"):
        lab.lab("heal", machine)
    holder, other = sole_responder(lab, A, BROKER_PORT), sole_responder(lab, B, BROKER_PORT)

    def held() -> str:
        rows = lab.rows_or_none("ps")
        holders = (r["node"] for r in rows if r["replica"] == "broker~a" and r["healthy"])
        return next(holders, "")

    wait(lambda: held() == holder, "the hub to learn of the failover")
    lab.edgectl("node", "drain", holder)
    taker = wait(lambda: held() not in {"", holder} and held(), "it has moved")
    assert taker in A
    assert sole_responder(lab, B, BROKER_PORT) == other
    steps = json.loads(lab.edgectl("why", "iot/broker", "-o", "json").stdout)
    assert steps


def test_on_option_pins_a_deployment_to_a_device(lab: Lab) -> None:
    solo = SHOP.replace("shop", "solo").replace("808", "809").replace('"a"', '"b"')
    (free,) = set(B) - {sole_responder(lab, B, BROKER_PORT)}
    file = lab.manifest("solo", solo)
    # A device still counts as ready while its connection from before the cut is timing out.
    for node in B:
        wait(
            lambda n=node: lab.edgectl("logs", f"iot/reader@{n}", code=None).returncode == 0,
            f"{node} to answer through the broker",
        )
    lab.edgectl("deploy", file, "--on", free, "--yes")
    placements = {r["replica"]: r["node"] for r in lab.rows("ps", "solo")}
    assert placements == {"db.1": free, "web.1": free}
    (other,) = set(B) - {free}
    lab.edgectl("deploy", file, "--on", other, "--yes")
    assert {r["node"] for r in lab.rows("ps", "solo")} == {other}
