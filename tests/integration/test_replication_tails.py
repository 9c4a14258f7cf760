"""Repeated failovers between two devices with small disks, which nobody cleans up."""

import os
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from edge.util.units import MIB
from node.replication.engine.jobs import STORE_FOLDER
from tests.support import labs
from tests.support.disks_and_cgroups import run
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import NODES, TIMEOUT, events, volumes_folder

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SIDES = ("left", "right")
MANIFEST = """name = "till"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["left:/left", "right:/right"]
failover = "available"
replicate = { every = "10s", failover_after = "10s" }
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """The workload runs on n1, with 20 MiB of data. Each disk has room for four versions."""
    with labs.lab(tmp_path_factory.mktemp("tails"), "--nodes", "2") as lab, ExitStack() as mounts:
        for node in NODES:
            folder = lab.folder / f"disk-{node}"
            folder.mkdir()
            run("mount", "-t", "tmpfs", "-o", "size=410m", "tmpfs", folder)
            mounts.callback(run, "umount", "--lazy", folder)
            # A power cut unmounts everything in a device's own folder.
            shutil.rmtree(volumes_folder(lab, node), ignore_errors=True)
            volumes_folder(lab, node).symlink_to(folder)
        lab.edgectl("node", "approve", *NODES)
        lab.edgectl("node", "cordon", "n2")
        lab.edgectl("deploy", "--yes", lab.manifest("till", MANIFEST))
        for side in SIDES:
            (volume(lab, "n1", side) / "rows").write_bytes(os.urandom(10 * MIB))
        lab.edgectl("node", "uncordon", "n2")
        sync(lab, "n1", "n2")
        yield lab
        for command in ("volumes", "status", "events"):
            print(lab.edgectl(command, code=None).stdout)


def volume(lab: Lab, node: str, name: str) -> Path:
    return volumes_folder(lab, node) / f"tutti-till_{name}" / "_data"


def diverged(lab: Lab, node: str) -> set[str]:
    folders = volumes_folder(lab, node).glob("*-diverged-*")
    return {each.name.removeprefix("tutti-till_") for each in folders}


def versions(*numbers: int) -> set[str]:
    return {f"{side}-diverged-{number}" for side in SIDES for number in numbers}


def sync(lab: Lab, primary: str, standby: str) -> None:
    stamp = os.urandom(4).hex()
    (volume(lab, primary, "left") / stamp).touch()
    store = volumes_folder(lab, standby) / STORE_FOLDER

    def is_copied() -> bool:
        copies = (each.parent for each in store.glob("*/snapshot.json"))
        return any((each / "data/left" / stamp).exists() for each in copies)

    wait(is_copied, f"a sync to {standby}", within=TIMEOUT, every=0.5)


def fail_over(lab: Lab, source: str, target: str, last_write: str = "") -> None:
    lab.lab("kill", source)
    if last_write:
        (volume(lab, source, "left") / "last").write_text(last_write)
    wait(volume(lab, target, "right").joinpath("rows").exists, "a takeover", within=TIMEOUT)
    wait(lambda: lab.containers(target, "till"), "the container", within=TIMEOUT, every=1)
    lab.lab("boot", source)
    sync(lab, target, source)


def wait_for_events(lab: Lab, cause: str, count: int) -> None:
    def has_all() -> bool:
        return sum(each.get("cause") == cause for each in events(lab)) == count

    wait(has_all, f"{count} events with the cause {cause}", within=TIMEOUT, every=2)


def leave_free(lab: Lab, node: str, size: int) -> Path:
    ballast = volumes_folder(lab, node) / "ballast"
    ballast.unlink(missing_ok=True)
    ballast.write_bytes(bytes(shutil.disk_usage(ballast.parent).free - size))
    return ballast


def test_failover_that_lost_nothing_leaves_only_a_copy(lab: Lab) -> None:
    inode = (volume(lab, "n1", "left") / "rows").stat().st_ino
    fail_over(lab, "n1", "n2")
    assert diverged(lab, "n1") == set()
    (copied,) = (volumes_folder(lab, "n1") / STORE_FOLDER).glob("*/data/left/rows")
    assert copied.stat().st_ino == inode
    wait_for_events(lab, "unchanged", 1)


def test_tail_notifies_with_the_command_that_exports_it(lab: Lab) -> None:
    fail_over(lab, "n2", "n1", "first sale")
    assert diverged(lab, "n2") == versions(1)

    def find_alerts() -> list[dict]:
        alerts = (
            each for each in lab.rows("alerts", "--all") if each["kind"] == "data-left-behind"
        )
        return [each for each in alerts if "diverged" in str(each["subjects"])]

    (alert,) = wait(find_alerts, "the alert", within=TIMEOUT, every=2)
    assert alert["is_advisory"]
    for line in alert["advice"].split("&&"):
        *command, name = line.split()[1:]
        lab.edgectl(*command, str(lab.folder / name))
    (exported,) = lab.folder.glob("*-left-diverged-1-*.tar")
    with tarfile.open(exported) as archive:
        (last,) = (each for each in archive if Path(each.name).name == "last")
        assert archive.extractfile(last).read() == b"first sale"
    rows = lab.rows("volumes")["volumes"]
    assert {each["divergence"] for each in rows if each["state"] == "diverged"} == {"tail"}
    wait(lambda: not lab.edgectl("status", code=None).returncode, "status", within=240, every=5)


def test_oldest_tail_makes_room_for_a_first_copy(lab: Lab) -> None:
    fail_over(lab, "n1", "n2", "second sale")
    ballast = leave_free(lab, "n2", 330 * MIB)
    assert diverged(lab, "n2") == versions(1)
    fail_over(lab, "n2", "n1", "third sale")
    wait_for_events(lab, "tail-removed", 1)
    assert diverged(lab, "n2") == versions(2)
    ballast.unlink()


def test_tail_makes_room_for_a_sync_that_needs_more_than_is_kept_free(lab: Lab) -> None:
    """The changes compress so well that the journal itself takes no space."""
    ballast = leave_free(lab, "n2", 325 * MIB)
    run("mount", "-o", "remount,size=600m", volumes_folder(lab, "n1"))
    (volume(lab, "n1", "right") / "bulk").write_bytes(b"x" * 75 * MIB)
    sync(lab, "n1", "n2")
    assert diverged(lab, "n2") == set()
    ballast.unlink()
    (volume(lab, "n1", "right") / "bulk").unlink()
    sync(lab, "n1", "n2")
    run("mount", "-o", "remount,size=410m", volumes_folder(lab, "n1"))


def test_workload_gets_the_space_of_an_unmounted_tail_and_of_no_other_version(lab: Lab) -> None:
    archive = str(lab.folder / "left.tar")
    lab.edgectl("volumes", "backup", "till/left", archive)
    lab.edgectl("volumes", "restore", "--replace", "--yes", archive, "till/left")
    sync(lab, "n1", "n2")
    rows = (each for each in lab.rows("volumes")["volumes"] if each["state"] == "diverged")
    classes = {(each["node"], each["divergence"]) for each in rows}
    assert classes == {("n1", "tail"), ("n1", "replaced"), ("n2", "replaced")}
    lab.run("n1", "podman volume create tutti-till_left-diverged-9")
    mount = "--volume tutti-till_right-diverged-1:/old"
    lab.run("n1", f"podman create --name reader --network none {mount} localhost/tutti-empty:1 x")
    before = diverged(lab, "n1")
    leave_free(lab, "n1", 200 * MIB)
    for _ in range(2):
        sync(lab, "n1", "n2")
    assert diverged(lab, "n1") == before
    lab.run("n1", "podman rm reader")
    wait_for_events(lab, "tail-removed", 3)
    assert diverged(lab, "n1") == {"left-diverged-2", "left-diverged-9"}
