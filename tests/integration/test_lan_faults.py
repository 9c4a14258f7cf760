"""`doctor` names an MTU black hole and a duplicate address, and neither moves anything."""

import asyncio
import json
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from netmesh import netlink
from node.diagnosis import probes
from node.floating.arp import ArpSocket
from tests.support import labs, namespaces, sites
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

NODES = ("n1", "n2", "n3")
KINDS = ("mtu-black-hole", "duplicate-address")
WEB = """name = "web"
[workload.web]
image = "REGISTRY/web:1"
failover = "available"
ports = ["8080:80"]
publish = "site"
"""
FOUND_WITHIN = 150  # seconds for the MQTT keepalive and the next round of probes


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("lan"), "--nodes", "3") as lab:
        lab.lab("add", "--client")
        lab.edgectl("site", "failure-timeout", "lab", "5s")
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        lab.edgectl("site", "address", "lab", lab.layout.floating_address)
        yield lab


@pytest.fixture(scope="module")
def victim(lab: Lab) -> str:
    """The device that has both the floating address and the replica."""
    (holder,) = wait(lambda: holders(lab), "a holder")
    if not lab.containers(holder, "web"):
        lab.edgectl("move", "web", "--to", holder)
    wait(lambda: [e for e in NODES if lab.containers(e, "web")] == [holder], "the move")
    return holder


def holders(lab: Lab) -> list[str]:
    states = {node: sites.status(lab, node).get("floating_address") or {} for node in NODES}
    return [node for node in NODES if states[node].get("state") == "holding"]


@contextmanager
def nothing_moves(lab: Lab) -> Iterator[None]:
    """The terms and the events also show a move that was undone."""

    def snapshot() -> list[object]:
        return [
            (
                lab.containers(node, "web"),
                {slot: (e["holder"], e["term"]) for slot, e in sites.slots(lab, node).items()},
                [each for each in sites.events_on_disk(lab, node) if each["kind"] == "address"],
            )
            for node in NODES
        ]

    before = snapshot()
    yield
    assert snapshot() == before


def findings(lab: Lab, *words: str) -> list[dict[str, str]]:
    """Return the problems in `doctor` that contain all of these words."""
    rows = json.loads(lab.edgectl("doctor", "-o", "json", code=None).stdout)
    return [e for e in rows if e["level"] == "problem" and all(w in e["text"] for w in words)]


def reported_kinds(lab: Lab, node: str) -> set[str]:
    kinds = (each["kind"] for each in sites.status(lab, node).get("problems", ()))
    return {each for each in kinds if each.startswith(KINDS)}


def is_ready(lab: Lab, node: str) -> bool:
    return any(row["name"] == node and row["state"] == "ready" for row in lab.rows("get", "nodes"))


def wait_until_cleared(lab: Lab) -> None:
    wait(lambda: not any(reported_kinds(lab, e) for e in NODES), "the end", within=120, every=1)
    wait(lambda: not findings(lab), "doctor to find nothing", within=120, every=3)


def in_switch(lab: Lab, *words: str) -> None:
    subprocess.run(["ip", "netns", "exec", lab.layout.switch_namespace, *words], check=True)


@contextmanager
def black_hole(lab: Lab, node: str, size: int) -> Iterator[None]:
    rules = "".join(f'{side} "{node}" ip length > {size} drop; ' for side in ("iifname", "oifname"))
    chain = f"chain c {{ type filter hook forward priority 0; {rules}}}"
    in_switch(lab, "nft", f"table bridge mtu {{ {chain}; }}")
    try:
        yield
    finally:
        in_switch(lab, "nft", "delete table bridge mtu")


@contextmanager
def duplicate(lab: Lab, node: str) -> Iterator[None]:
    """Give the client the address of a device."""
    lab.run("c1", f"ip address add {lab.address(node)}/32 dev eth0")
    try:
        yield
    finally:
        lab.run("c1", f"ip address del {lab.address(node)}/32 dev eth0")


@contextmanager
def answers_first(lab: Lab, node: str, machine: str) -> Iterator[None]:
    """Keep the client in one machine's ARP cache, as if its replies always won the race."""
    target = lab.layout.machine(machine)
    with namespaces.entered(lab.layout.machine("c1").namespace_path):
        arp = ArpSocket("eth0", target.address)
    ended = threading.Event()

    def ask() -> None:
        while not ended.wait(0.2):
            arp.request(lab.address(node), bytes.fromhex(target.mac.replace(":", "")))

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        arp.socket.close()


def probe(lab: Lab, node: str) -> tuple[tuple[str, bytes], tuple[int, int]]:
    """Run a device's probes once, without waiting for a symptom."""
    neighbours = [lab.address(each) for each in NODES if each != node]
    with namespaces.entered(lab.layout.machine(node).namespace_path):
        state = netlink.read_network_state()
        return (
            asyncio.run(probes.find_duplicate(state, 3)),
            asyncio.run(probes.find_black_hole(neighbours, state.routers)),
        )


def test_neighbours_report_a_black_hole(lab: Lab, victim: str):
    with nothing_moves(lab):
        with black_hole(lab, victim, 1200):
            # An idle device sends its next large packet only with its periodic report.
            lab.edgectl("node", "label", victim, "rack=1")
            (finding,) = wait(lambda: findings(lab, "MTU"), "doctor", within=FOUND_WITHIN, every=3)
            assert finding["text"].startswith(victim)
            assert " 1200 " in finding["text"]
            assert "1200" in finding["advice"]
            wait(lambda: not is_ready(lab, victim), "the hub to miss the device", every=3)
            assert findings(lab, "MTU") == [finding]
            for node in set(NODES) - {victim}:
                assert probe(lab, node) == (("", b""), (0, 0))
        wait_until_cleared(lab)


def test_a_duplicate_address_is_reported_with_and_without_the_hub(lab: Lab, victim: str):
    words = (victim, lab.address(victim), lab.layout.machine("c1").mac)
    with nothing_moves(lab):
        with duplicate(lab, victim):
            with answers_first(lab, victim, "broker"):
                wait(lambda: findings(lab, *words), "doctor", within=FOUND_WITHIN, every=3)
            wait(lambda: is_ready(lab, victim), "the device to reconnect", within=120, every=3)
            (finding,) = findings(lab, *words)
            assert finding["advice"]
            assert reported_kinds(lab, victim) == {f"duplicate-address:{victim}"}
        wait_until_cleared(lab)


def test_a_smaller_mtu_is_no_finding_once_it_is_configured(lab: Lab):
    with black_hole(lab, "n1", 1301):
        assert probe(lab, "n1")[1] == (1500, 1301)
        lab.run("n1", "ip link set eth0 mtu 1301")
        assert [probe(lab, node)[1] for node in NODES] == [(0, 0)] * 3
    lab.run("n1", "ip link set eth0 mtu 1500")


def test_a_second_interface_and_the_floating_address_are_no_duplicates(lab: Lab, victim: str):
    machine = lab.layout.machine(victim)
    peer = ("peer", "name", "eth1", "netns", machine.namespace)
    in_switch(lab, "ip", "link", "add", "second", "type", "veth", *peer)
    in_switch(lab, "ip", "link", "set", "second", "master", "lan", "up")
    lab.run(victim, f"ip address add {lab.prefix}.99/24 dev eth1 && ip link set eth1 up")
    assert holders(lab) == [victim]
    assert [probe(lab, node) for node in NODES] == [(("", b""), (0, 0))] * 3
    in_switch(lab, "ip", "link", "delete", "second")


def test_packet_loss_neither_causes_a_finding_nor_hides_one(lab: Lab):
    for node in NODES:
        lab.lab("loss", node, "20%")
    for _ in range(20):
        assert probe(lab, "n1") == (("", b""), (0, 0))
    with black_hole(lab, "n1", 1200):
        assert probe(lab, "n1")[1] == (1500, 1200)
