"""Replicated volumes without a usable copy: what `ps` says, and the way out."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.replication.engine.jobs import STORE_FOLDER
from tests.support.disks_and_cgroups import run
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import volumes_folder

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
NODES = ("n1", "n2", "n3")
MANIFEST = """name = "{name}"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["left:/left", "right:/right"]
replicate = {{ every = "10s", failover_after = "{failover_after}" }}
failover = "available"
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        lab.edgectl("node", "approve", *NODES)
        yield lab


def standbys(lab: Lab, name: str) -> set[str]:
    listed = (each for each in lab.rows("volumes")["volumes"] if each["deployment"] == name)
    return {each["node"] for each in listed if each["state"] == "copy" and each["age"]}


def deploy(lab: Lab, name: str, failover_after: str = "1h") -> tuple[str, str, str]:
    """Return the device that runs a new deployment, its standby, and the third device."""
    manifest = MANIFEST.format(name=name, failover_after=failover_after)
    lab.edgectl("deploy", "--yes", lab.manifest(name, manifest))
    lab.edgectl("exec", f"{name}/web", "--", "sh", "-c", "echo L > /left/f; echo R > /right/f")
    (row,) = lab.rows("ps", name)
    (standby,) = wait(lambda: standbys(lab, name), "a copy", within=120)
    (third,) = set(NODES) - {row["node"], standby}
    return row["node"], standby, third


def write_until_copied(lab: Lab, name: str, standby: str) -> Path:
    """Write a file into a deployment's left volume, and return its path in the copy."""
    lab.edgectl("exec", f"{name}/web", "--", "sh", "-c", f"echo rows > /left/{name}")
    store = volumes_folder(lab, standby) / STORE_FOLDER
    (path,) = wait(lambda: list(store.glob(f"*/data/left/{name}")), "a sync", within=120)
    return path


def test_device_with_a_full_volume_disk_is_emptied_by_a_move(lab: Lab) -> None:
    folder, archive = volumes_folder(lab, "n1"), str(lab.folder / "full.tar")
    folder.mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", folder)
    try:
        manifest = MANIFEST.partition("replicate")[0].format(name="full")
        lab.edgectl("node", "cordon", "n2", "n3")
        lab.edgectl("deploy", "--yes", lab.manifest("full", manifest))
        lab.edgectl("node", "uncordon", "n2", "n3")
        fill = "echo R > /right/f; ! cat /dev/urandom > /left/f"
        lab.edgectl("exec", "full/web", "--", "sh", "-c", fill)
        assert shutil.disk_usage(folder).free == 0
        lab.edgectl("move", "full", "--to", "n2", "--timeout", "2m")
        assert lab.edgectl("exec", "full/web", "--", "cat", "/right/f").stdout == "R\n"
        assert shutil.disk_usage(folder).used < 2**20
        lab.edgectl("volumes", "backup", "full/left", archive)
        (folder / "ballast").write_bytes(bytes(2**21))
        assert "space" in lab.edgectl("volumes", "restore", archive, "full/new@n1", code=1).stderr
        lab.edgectl("delete", "full")
    finally:
        run("umount", "--lazy", folder)


def test_copy_is_kept_if_the_folder_of_the_original_is_recreated(lab: Lab) -> None:
    node, standby, _ = deploy(lab, "emptied")
    write_until_copied(lab, "emptied", standby)
    lab.edgectl("stop", "emptied")
    folder = volumes_folder(lab, node) / "tutti-emptied_left" / "_data"
    shutil.rmtree(folder)
    folder.mkdir()
    lab.edgectl("start", "emptied")
    kept = volumes_folder(lab, standby) / "tutti-emptied_left-diverged-1" / "_data" / "emptied"
    wait(kept.exists, "the diverged volume", within=120)
    assert kept.read_text() == "rows\n"
    wait(lambda: "diverged" in lab.edgectl("doctor", code=None).stdout, "doctor", within=120)
    lab.edgectl("delete", "emptied")


def test_damaged_copy_starts_only_when_it_is_promoted(lab: Lab) -> None:
    node, standby, _ = deploy(lab, "harmed", failover_after="20s")
    copied = write_until_copied(lab, "harmed", standby)
    lab.lab("kill", node)
    copied.unlink()
    wait(lambda: "damaged" in lab.edgectl("ps", "harmed").stdout, "the reason", within=120)
    assert not any(row["healthy"] for row in lab.rows("ps", "harmed"))
    assert any(row["is_damaged"] for row in lab.rows("volumes", "--on", standby)["volumes"])
    lab.edgectl("volumes", "promote", f"harmed/left@{standby}", "--yes", "--allow-damaged")
    lab.lab("boot", node)
    kept = volumes_folder(lab, node) / "tutti-harmed_left-diverged-1" / "_data" / "harmed"
    wait(kept.exists, "the old original", within=120)
    assert lab.edgectl("exec", "harmed/web", "--", "cat", "/right/f").stdout == "R\n"
    lab.edgectl("delete", "harmed")


def test_promote_checks_the_copy_before_a_takeover_is_due(lab: Lab) -> None:
    node, standby, _ = deploy(lab, "early")
    copied = write_until_copied(lab, "early", standby)
    lab.lab("kill", node)
    copied.unlink()

    def promote_on_device(*options: str):
        command = ("edge-node", "promote", "early/left", *options)
        return lab.edgectl("lab", "exec", "--name", lab.name, standby, "--", *command, code=None)

    wait(lambda: "--allow-damaged" in promote_on_device().stderr, "the refusal", within=60)
    remote = lab.edgectl("volumes", "promote", f"early/left@{standby}", "--yes", code=1)
    assert "--allow-damaged" in remote.stderr
    assert not promote_on_device("--allow-damaged").returncode
    wait(lambda: standbys(lab, "early") - {standby}, "a copy of the promoted data", within=120)
    lab.lab("boot", node)
    wait(lambda: "diverged" in lab.edgectl("volumes", "--on", node, code=None).stdout, "old data")
    lab.edgectl("delete", "early")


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
