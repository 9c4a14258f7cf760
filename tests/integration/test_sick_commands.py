"""What edgectl shows and does while a device is online, but its disk or Podman has failed."""

import json
import os
import signal
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import labs
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
VERDICT_TIMEOUT = 180.0
WEB = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:1"\nfailover = "available"\n'
WRITER = """
name = "{name}"
[workload.db]
image = "REGISTRY/web:1"
volumes = ["data:/d"]
failover = "{failover}"
replicate = {{ every = "10s"{wait} }}
command = ["sh", "-c", "while :; do date >> /d/sales || exit 1; sleep 1; done"]
"""
MANIFESTS = {
    "web": WEB,
    "moving": WRITER.format(name="moving", failover="available", wait=', failover_after = "10s"'),
    "pinned": WRITER.format(name="pinned", failover="none", wait=""),
    "older": WRITER.format(name="older", failover="none", wait=""),
}
REPLICATED = ("moving", "pinned", "older")


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """Three devices. n1 runs every replica, n2 has the copies, and n3 is idle."""
    with labs.lab(tmp_path, "--profile=disk", "--nodes=3") as lab:
        lab.edgectl("node", "approve", "n1", "n2", "n3")
        lab.edgectl("node", "cordon", "n2", "n3")
        for name, text in MANIFESTS.items():
            lab.edgectl("deploy", lab.manifest(name, text), "--yes")
        lab.edgectl("node", "uncordon", "n2")
        await_copies(lab, "n2")
        lab.edgectl("node", "uncordon", "n3")
        wait(lambda: is_ok(lab), "the fleet is OK")
        yield lab


@pytest.fixture
def lone_lab(tmp_path: Path) -> Iterator[Lab]:
    with labs.lab(tmp_path, "--profile=disk", "--nodes=1") as lab:
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        yield lab


def is_ok(lab: Lab) -> bool:
    return lab.edgectl("status", code=None).returncode == 0


def find_copy(lab: Lab, deployment: str, node: str) -> str:
    """Return the ID of a device's complete copy, or ""."""
    listing = json.loads(lab.edgectl("volumes", "--on", node, "-o", "json", code=None).stdout)
    rows = (each for each in listing["volumes"] if each["deployment"] == deployment)
    return next((e["id"] for e in rows if e["state"] == "copy" and e["age"] is not None), "")


def await_copies(lab: Lab, node: str) -> None:
    for name in REPLICATED:
        wait(partial(find_copy, lab, name, node), f"a copy of {name}", within=240, every=2)


def alert_kinds(lab: Lab) -> set[str]:
    return {each["kind"] for each in lab.rows("alerts")}


def healthy_on(lab: Lab, node: str) -> set[str]:
    return {e["deployment"] for e in lab.rows("ps") if e["healthy"] and e["node"] == node}


def healthy_elsewhere(lab: Lab) -> set[str]:
    return healthy_on(lab, "n2") | healthy_on(lab, "n3")


def first_sale(lab: Lab, deployment: str) -> str:
    return lab.edgectl("exec", deployment, "--", "head", "-1", "/d/sales").stdout


def device_status(lab: Lab, node: str) -> dict[str, Any]:
    status = json.loads(lab.edgectl("status", "-o", "json", code=None).stdout)
    return next(each for each in status["devices"] if each["name"] == node)


def is_sick(lab: Lab, node: str) -> bool:
    """Only for a sick device does `status` add the remedy, which names the device."""
    device = device_status(lab, node)
    return device["state"] == "not ready" and f" {node}" in device["detail"]


def has_reported_afresh(lab: Lab, node: str) -> bool:
    return device_status(lab, node)["state"] != "offline" and not is_sick(lab, node)


def await_verdict(lab: Lab, node: str) -> None:
    wait(lambda: "device-sick" in alert_kinds(lab), "the alert", within=VERDICT_TIMEOUT, every=2)
    wait(lambda: is_sick(lab, node), "status names the remedy", within=VERDICT_TIMEOUT, every=2)
    assert not is_ok(lab)


def find_pid(lab: Lab, deployment: str) -> int:
    (container,) = lab.containers("n1", deployment)
    return int(lab.run("n1", f"podman inspect -f '{{{{.State.Pid}}}}' {container}"))


def crash_replicas_without_podman(lab: Lab, pids: Mapping[str, int]) -> None:
    """The first exit makes the device ask Podman. The other replicas stay while they work."""
    os.kill(pids["web"], signal.SIGKILL)
    await_verdict(lab, "n1")
    lab.edgectl("volumes", "promote", "pinned/data@n2", "--yes", code=ExitCode.FAILURE)
    assert healthy_on(lab, "n1") == set(REPLICATED)
    for name in REPLICATED:
        os.kill(pids[name], signal.SIGKILL)
    wait(lambda: not healthy_on(lab, "n1"), "the exits are reported")


@pytest.mark.parametrize("fault", ["read-only-disk", "hung-disk", "damaged-podman"])
def test_the_commands_need_no_help_from_a_sick_primary(lab: Lab, fault: str) -> None:
    sales = {name: first_sale(lab, name) for name in REPLICATED}
    pids = {name: find_pid(lab, name) for name in MANIFESTS}
    lab.lab("break", "n1", fault)
    if fault == "damaged-podman":
        crash_replicas_without_podman(lab, pids)
    await_verdict(lab, "n1")
    assert not healthy_on(lab, "n1")
    lab.edgectl("move", "pinned", "--to", "n3", code=ExitCode.FAILURE)
    wait(lambda: healthy_elsewhere(lab) == {"web", "moving"}, "the takeovers", within=120)

    lab.edgectl("node", "drain", "n1", "--wait", code=ExitCode.ROLLOUT_FAILED)
    lab.edgectl("volumes", "promote", "pinned/data@n2", "--yes")
    lab.edgectl(
        "volumes", "promote", "older/data", "--from", find_copy(lab, "older", "n2"), "--yes"
    )
    assert healthy_elsewhere(lab) == MANIFESTS.keys()
    assert {name: first_sale(lab, name) for name in REPLICATED} == sales
    # The writers of a hung disk have not exited, and nothing can stop them.
    code = ExitCode.ROLLOUT_FAILED if fault == "hung-disk" else 0
    lab.edgectl("node", "drain", "n1", "--wait", "--leave-data", code=code)

    join = lab.folder / "join.toml"
    lab.edgectl("node", "replace", "n1", "--yes", "--no-wait", "--file", str(join))
    assert healthy_elsewhere(lab) == MANIFESTS.keys()


def test_a_sick_standby_is_no_redundancy_until_it_is_replaced(lab: Lab) -> None:
    lab.edgectl("node", "cordon", "n3")
    lab.lab("break", "n2", "read-only-disk")
    await_verdict(lab, "n2")
    lab.edgectl("volumes", "promote", "pinned/data@n2", "--yes", code=ExitCode.FAILURE)
    wait(lambda: "redundancy-lost" in alert_kinds(lab), "the alert", within=120, every=2)
    lab.edgectl("node", "uncordon", "n3")
    await_copies(lab, "n3")
    assert healthy_on(lab, "n1") == MANIFESTS.keys()


def test_a_lone_device_raises_the_alert_after_restarts_on_a_read_only_disk(lone_lab: Lab) -> None:
    lab = lone_lab
    lab.lab("break", "n1", "read-only-disk")
    for _ in range(2):
        lab.lab("restart", "n1")
        wait(lambda: has_reported_afresh(lab, "n1"), "a new report", within=VERDICT_TIMEOUT)
        await_verdict(lab, "n1")
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    wait(lambda: healthy_on(lab, "n1"), "the replica is back")
    events = lab.edgectl("events", "-o", "json").stdout.splitlines()
    assert "restored" not in {json.loads(each)["kind"] for each in events}
