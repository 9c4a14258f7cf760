"""Failovers and restarts during and after a canary rollout of two replicas on three devices."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support import labs, manual_node, rollouts
from tests.support.labs import wait

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
BLOCK_BROKER = "OUTPUT -p tcp --dport 8883 -j REJECT"
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:TAG"
ports = ["8080:80"]
replicas = 2
health = { http = "http://:80/healthz", every = "500ms" }

[rollout]
strategy = "canary"
waves = [1, "100%"]
healthy_for = "5s"
"""


def deploy(lab, tag):
    lab.edgectl("deploy", lab.manifest("web", WEB.replace("TAG", tag)), "--yes", "--timeout", "2m")


def wait_for_canary(lab):
    wait(lambda: rollouts.tried(lab, NODES, 2), "the canary to start")
    return rollouts.tried(lab, NODES, 2)[0]


@pytest.fixture
def lab(tmp_path):
    with labs.lab(tmp_path, "--nodes", "3") as lab:
        deploy(lab, "1")
        yield lab


def test_a_restarted_standby_takes_over_the_new_revision_without_the_hub(lab):
    deploy(lab, "2")
    holders = [each["node"] for each in lab.rows("ps")]
    (standby,) = set(NODES) - set(holders)
    lab.lab("kill", "hub")
    manual_node.end_daemon(lab, standby)
    lab.lab("start", standby)
    wait(lambda: lab.run(standby, "edge-node status || true").count("alive") >= 2, "the mesh")
    lab.lab("kill", holders[0])
    wait(lambda: lab.fetch(standby), "the takeover")
    assert lab.fetch(standby).startswith("web 2")


def test_the_hub_moves_nothing_back_to_a_canary_until_it_has_power_again(lab):
    with ThreadPoolExecutor() as pool:
        deploying, canary = pool.submit(deploy, lab, "2"), wait_for_canary(lab)
        lab.lab("kill", canary)
        wait(lambda: all(lab.fetch(each) for each in NODES if each != canary), "the takeover")
        wait(lambda: "taken over" in lab.edgectl("events").stdout, "the hub to learn of it")
        lab.lab("boot", canary)
        deploying.result()
    events = lab.edgectl("events").stdout
    assert events.count("taken over in term") == 1, events


def test_a_deploy_waits_for_devices_to_reconnect_to_a_restarted_hub(lab):
    with ThreadPoolExecutor() as pool:
        deploying, canary = pool.submit(deploy, lab, "2"), wait_for_canary(lab)
        (other,) = {each["node"] for each in lab.rows("ps")} - {canary}
        manual_node.end_daemon(lab, "hub", "edge-hub", within=30)
        wait(lambda: "passed its health" in lab.run(canary, "edge-node events"), "the bake time")
        lab.run(other, f"iptables -I {BLOCK_BROKER}")
        lab.lab("start", "hub")
        wait(lambda: "wave 2 of 2 started" in lab.edgectl("events", code=None).stdout, "wave 2")
        phase = rollouts.rollout_status(lab, "web")["phase"]
        lab.run(other, f"iptables -D {BLOCK_BROKER}")
        deploying.result()
    assert phase == "rolling"
    assert lab.fetch(other).startswith("web 2")
