"""Failover between neighbours while hub and broker are unreachable.

The tests share one lab and run in order.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from edge.names import Slot
from edge.placement.takeover_order import rendezvous_hash
from node.failover.conflicts import UPTIME_TIE_TOLERANCE_SECONDS
from tests.support import sites
from tests.support.labs import Lab, wait

SHOP = """
name = "shop"

[workload.shop]
image = "REGISTRY/web:1"
ports = ["8081:80"]
replicas = 1
failover = "available"
"""
RECORDER = """
name = "recorder"

[workload.recorder]
image = "REGISTRY/web:1"
ports = ["8082:80"]
replicas = 1
failover = "strict"
lease = "4s"
health = { tcp = ":80", every = "1s", fail_after = 3 }
"""
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
replicas = 3
failover = "available"
"""
DROP_BROKER_TRAFFIC = """
nft add table inet late
nft add chain inet late input "{ type filter hook input priority 0; }"
nft add rule inet late input tcp sport 8883 drop
"""
NODES = ("n1", "n2", "n3")
SHOP_PORT, RECORDER_PORT, WEB_PORT = 8081, 8082, 8080
LEASE = 4.0


@pytest.fixture(scope="module")
def fleet(lab_pool):
    """Three devices that enrolled by themselves."""
    with lab_pool.lease(__file__, nodes=3) as lab:
        yield lab


def site_view(lab: Lab, node: str) -> dict[str, Any]:
    """Return a device's own view of its site, which is empty before the daemon starts."""
    shown = json.loads(lab.run(node, "edge-node status -o json || echo {}"))
    return dict(shown.get("site_view", {"peers": (), "slots": ()}))


def slots(lab: Lab, node: str) -> dict[str, dict[str, Any]]:
    """Return the replica slots as `edge-node status` prints them; too slow for polling."""
    return {each["slot"]: each for each in site_view(lab, node)["slots"]}


def answering(lab: Lab, port: int) -> list[str]:
    """The devices that answer on a port."""
    return [node for node in NODES if lab.fetch(node, port=port)]


def sole_responder(lab: Lab, port: int) -> str:
    """The one device that answers on a port, once it is the only one."""
    responders = wait(lambda: len(now := answering(lab, port)) == 1 and now, f"one answers {port}")
    return str(responders[0])


def events(lab: Lab, node: str) -> list[str]:
    """Return kind and subject of a device's events, oldest first."""
    rows = json.loads(lab.run(node, "edge-node events -n 500 -o json"))
    return [f"{each['kind']} {each['subject']}" for each in rows]


def all_see_each_other(lab: Lab) -> bool:
    return all(
        sites.peers(lab, node) == {each: "alive" for each in NODES if each != node}
        for node in NODES
    )


def test_neighbours_find_each_other(fleet):
    wait(lambda: all_see_each_other(fleet), "all devices to see each other")


def test_every_device_receives_the_site_plan(fleet):
    for name, text in (("web", WEB), ("shop", SHOP), ("recorder", RECORDER)):
        fleet.edgectl("deploy", fleet.manifest(name, text), "--yes")
    known = {"shop/shop.1", "recorder/recorder.1", "web/web.1"}
    for node in NODES:
        wait(lambda n=node: known <= set(sites.slots(fleet, n)), f"{node} knows the plan")
    holder = sole_responder(fleet, RECORDER_PORT)
    assert slots(fleet, holder)["recorder/recorder.1"]["lease_left"] > 0


@pytest.mark.parametrize(
    ("port", "slot"), [(SHOP_PORT, "shop/shop.1"), (RECORDER_PORT, "recorder/recorder.1")]
)
def test_fails_over_without_hub_and_broker_and_leaves_one_copy(fleet, port, slot):
    for machine in ("hub", "broker"):
        fleet.lab("cut", machine)
    holder = sole_responder(fleet, port)
    web = len(answering(fleet, WEB_PORT))
    fleet.lab("kill", holder)
    taker = wait(lambda: answering(fleet, port), "a neighbour answers")
    assert taker != [holder]
    assert any(each == f"takeover {slot}" for each in events(fleet, taker[0]))
    # The third web replica is unschedulable, and that is reported.
    assert len(answering(fleet, WEB_PORT)) == web - 1
    wait(
        lambda: any(each["homeless"] for each in sites.slots(fleet, taker[0]).values()),
        "the unschedulable replica to be reported",
    )
    fleet.lab("boot", holder)
    wait(lambda: all_see_each_other(fleet), "all devices to see each other")
    wait(lambda: len(answering(fleet, WEB_PORT)) == web, "its web server is back")
    time.sleep(5)
    assert len(answering(fleet, port)) == 1


def test_hub_adopts_the_result_of_a_failover(fleet):
    """The higher term wins, so nothing moves back."""
    before = (sole_responder(fleet, SHOP_PORT), sole_responder(fleet, RECORDER_PORT))
    for machine in ("hub", "broker"):
        fleet.lab("heal", machine)

    def shown() -> tuple[str, ...]:
        rows = fleet.rows_or_none("ps")
        placements = {r["deployment"]: r["node"] for r in rows if r["state"] == "running"}
        return (placements.get("shop", ""), placements.get("recorder", ""))

    wait(lambda: shown() == before, f"the hub sees them on {before}")
    time.sleep(5)
    assert (sole_responder(fleet, SHOP_PORT), sole_responder(fleet, RECORDER_PORT)) == before


def test_failover_times_appear_in_events_and_why(fleet):

    def served() -> list[dict[str, Any]]:
        output = fleet.edgectl("events", "--since", "1h", "-o", "json").stdout
        logged = [json.loads(line) for line in output.splitlines()]
        return [each for each in logged if each["kind"] == "served"]

    for event in wait(served, "the failover events to reach the hub"):
        assert event["peer"] != event["node"]
        assert 0 < event["dead_after"] <= event["taken_after"] <= event["served_after"]
        assert event["happened_at"] <= event["at"]
    explanations = json.loads(fleet.edgectl("why", "shop", "-o", "json").stdout)
    steps = next(each["steps"] for each in explanations if each["now"].startswith("healthy"))
    kinds = [each["text"].split()[0].rstrip(":") for each in steps]
    assert kinds.index("accepted") < kinds.index("dead") < kinds.index("taken")


@pytest.mark.long
def test_move_succeeds_if_the_old_device_learns_of_it_from_the_new_one(fleet):
    source = sole_responder(fleet, SHOP_PORT)
    target = next(node for node in NODES if node != source)
    fleet.edgectl("node", "approve", target)
    seen = len(sites.events_on_disk(fleet, target))

    def has_reacted() -> bool:
        return any(
            e["subject"] == "shop/shop.1" for e in sites.events_on_disk(fleet, target)[seen:]
        )

    fleet.run(source, DROP_BROKER_TRAFFIC)
    with ThreadPoolExecutor() as pool:
        move = pool.submit(fleet.edgectl, "move", "shop", "--to", target)
        try:
            wait(lambda: move.done() or has_reacted(), "the new device to get the replica")
        finally:
            fleet.run(source, "nft delete table inet late")
        move.result()
    assert sole_responder(fleet, SHOP_PORT) == target


@pytest.mark.long
def test_container_that_outlives_a_crashed_daemon_is_kept(fleet):
    holder = sole_responder(fleet, SHOP_PORT)
    time.sleep(2 * UPTIME_TIE_TOLERANCE_SECONDS)
    before = fleet.containers(holder, "shop")
    fleet.run(holder, f"kill -KILL {sites.status(fleet, holder)['pid']}")
    wait(lambda: set(answering(fleet, SHOP_PORT)) - {holder}, "a neighbour to take over")
    fleet.lab("start", holder)
    wait(lambda: answering(fleet, SHOP_PORT) == [holder], "the older copy to stay")
    assert fleet.containers(holder, "shop") == before


@pytest.mark.long
def test_move_warns_of_a_copy_on_an_unreachable_device(fleet):
    holder = sole_responder(fleet, SHOP_PORT)
    fleet.lab("cut", holder)

    def replacements() -> list[str]:
        rows = (e for e in fleet.rows("ps", "shop") if e["healthy"])
        return [row["node"] for row in rows if row["node"] != holder]

    try:
        (taker,) = wait(replacements, "a neighbour to take over")
        wait(lambda: holder in fleet.edgectl("move", "shop", "--to", taker).stderr, "a warning")
    finally:
        fleet.lab("heal", holder)
    wait(lambda: answering(fleet, SHOP_PORT) == [holder], "the older copy to stay")
    wait(lambda: all_see_each_other(fleet), "all devices to see each other")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_failover_skips_a_device_whose_podman_is_down(fleet):
    """It is first in line, and may notice the fault only when it tries to start.

    From then on its neighbours skip it.
    """
    slot, holder = Slot("shop/shop.1"), sole_responder(fleet, SHOP_PORT)
    ids = {each["name"]: each["device"] for each in site_view(fleet, holder)["peers"]}
    first, other = sorted(ids, key=lambda each: rendezvous_hash(slot, ids[each]))
    socket = Path("/run/tutti") / fleet.name / first / "podman.sock"
    away = socket.rename(socket.with_suffix(".gone"))

    def taken() -> int:
        return events(fleet, first).count(f"takeover {slot}")

    try:
        fleet.lab("kill", holder)
        wait(lambda: answering(fleet, SHOP_PORT) == [other], "the other one answers")
        assert sites.status(fleet, first)["trouble"]
        before, pid = taken(), sites.status(fleet, first)["pid"]
        # A boot restores every missing socket of the lab, which the daemon must not notice.
        fleet.run(first, f"kill -STOP {pid}")
        fleet.lab("boot", holder)
        socket.rename(away)
        fleet.run(first, f"kill -CONT {pid}")
        wait(lambda: all_see_each_other(fleet), "all devices to see each other")
        fleet.lab("kill", other)
        wait(lambda: answering(fleet, SHOP_PORT) == [holder], "the work is back")
        assert taken() == before
    finally:
        away.rename(socket)
    fleet.lab("boot", other)
    wait(lambda: not sites.status(fleet, first)["trouble"], "Podman works again")
