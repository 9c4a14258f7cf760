"""Replicated volumes without a usable copy: what `ps` says, and the way out."""

import re
from collections.abc import Iterator

import pytest

from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
NODES = ("n1", "n2", "n3")
MANIFEST = """name = "{name}"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["left:/left", "right:/right"]
replicate = {{ every = "10s", failover_after = "1h" }}
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        lab.edgectl("node", "approve", *NODES)
        yield lab


def standbys(lab: Lab, name: str) -> set[str]:
    listed = (each for each in lab.rows("volumes")["volumes"] if each["deployment"] == name)
    return {each["node"] for each in listed if each["state"] == "copy" and each["age"]}


def deploy(lab: Lab, name: str) -> tuple[str, str, str]:
    """Return the device that runs a new deployment, its standby, and the third device."""
    lab.edgectl("deploy", "--yes", lab.manifest(name, MANIFEST.format(name=name)))
    lab.edgectl("exec", f"{name}/web", "--", "sh", "-c", "echo L > /left/f; echo R > /right/f")
    (row,) = lab.rows("ps", name)
    (standby,) = wait(lambda: standbys(lab, name), "a copy", within=120)
    (third,) = set(NODES) - {row["node"], standby}
    return row["node"], standby, third


def test_ps_says_why_there_is_no_copy_and_a_stopped_workload_gets_one(lab: Lab) -> None:
    _, standby, third = deploy(lab, "resting")
    lab.edgectl("node", "cordon", standby, third)
    wait(lambda: "cordoned" in lab.edgectl("ps", "resting").stdout, "the reason", within=120)
    lab.edgectl("stop", "resting")
    lab.edgectl("node", "uncordon", third)
    wait(lambda: third in standbys(lab, "resting"), "a new copy", within=180)
    lab.edgectl("node", "uncordon", standby)
    lab.edgectl("delete", "resting")


@pytest.mark.parametrize("state", ["running", "stopped"])
def test_backup_is_restored_on_another_device_after_a_loss(lab: Lab, state: str) -> None:
    node, standby, third = deploy(lab, state)
    for side in ("left", "right"):
        lab.edgectl("volumes", "backup", f"{state}/{side}", str(lab.folder / side))
    if state == "stopped":
        lab.edgectl("stop", state)
    lab.lab("kill", node)

    def restore(side: str):
        archive = str(lab.folder / side)
        return lab.edgectl("volumes", "restore", archive, f"{state}/{side}@{third}", code=None)

    removal = f"edgectl volumes remove {state}/left@{standby}"
    wait(lambda: removal in restore("left").stderr, "the hub to notice the loss", within=180)
    if state == "running":
        assert f"volumes promote {state}/left@{standby}" in lab.edgectl("ps", state).stdout
    lab.edgectl(*removal.split()[1:], "--yes")
    advice = wait(lambda: re.search(r"edgectl (volumes promote \S+)", restore("left").stderr), "it")
    promote = (*advice[1].split(), "--yes")
    assert "reattach" not in lab.edgectl("doctor", code=None).stdout
    assert "right" in lab.edgectl(*promote, code=1).stderr
    assert not restore("right").returncode
    lab.edgectl(*promote)
    if state == "stopped":
        lab.edgectl("start", state)
    files = lab.edgectl("exec", f"{state}/web", "--", "cat", "/left/f", "/right/f")
    assert files.stdout.split() == ["L", "R"]
    wait(lambda: standbys(lab, state) == {standby}, "a copy of the restored data", within=120)
    lab.lab("boot", node)
    wait(lambda: "diverged" in lab.edgectl("volumes", "--on", node, code=None).stdout, "old data")
    lab.edgectl("delete", state)
