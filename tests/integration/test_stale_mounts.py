"""Bind mounts whose source is replaced on the host, on a real Podman."""

import json
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.model import Volume
from node.containers.stale_mounts import StaleMountWatcher
from node.reconcile import perform
from tests.support import packaged_fleet
from tests.support.hardware import ZERO
from tests.support.podman_device import SLEEP, replica

pytestmark = pytest.mark.long

KIOSK = """
name = "kiosk"

[workload.printer]
image = "REGISTRY/web:user"
command = ["/bin/sh", "-c", "exec sleep 9999"]
devices = ["/dev/usb"]

[workload.bus]
image = "REGISTRY/web:user"
command = ["/bin/sh", "-c", "exec sleep 9999"]
volumes = ["/run/bus:/bus"]

[workload.hidden]
image = "REGISTRY/web:user"
command = ["/bin/sh", "-c", "exec sleep 9999"]
volumes = ["/home/kiosk:/kiosk"]
"""
REMOVE = "rm -r /dev/usb /run/bus /home/kiosk"
CREATE = "mkdir /dev/usb /run/bus /home/kiosk; mknod /dev/usb/lp0 c 1 5; touch /run/bus/socket"


@pytest.fixture
def dev() -> Iterator[Path]:
    folder = Path(f"/dev/tutti-stale-{os.getpid()}")
    folder.mkdir()
    yield folder
    shutil.rmtree(folder, ignore_errors=True)


def plug(path: Path) -> None:
    path.parent.mkdir(exist_ok=True)
    os.mknod(path, stat.S_IFCHR | 0o600, ZERO)


def create_socket(path: Path) -> None:
    os.mknod(path, stat.S_IFSOCK | 0o600)


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def sleeper(image, **changes):
    return replica(image, command=SLEEP, stop_after=0, network="none", **changes)


async def check(device, watcher: StaleMountWatcher, wanted) -> list[str]:
    """Check the mounts, and act on the result; return the paths that were only reported."""
    reported = watcher.check([wanted], [await device.one(wanted)])
    for action in (await device.plan(wanted, replaced_mounts=watcher.restarts)).actions:
        await perform.perform_action(action, device.runtime, device.vault, lambda _: {})
    await device.settle(wanted)
    return [each.source for each in reported]


@pytest.mark.parametrize("kind", ["device folder", "device with a colon", "socket", "folder"])
async def test_container_gets_the_new_source(device, web, dev, tmp_path, kind):
    source, create = {
        "device folder": (dev, lambda path: plug(path / "lp0")),
        "device with a colon": (dev / "pci-0:1", plug),
        "socket": (tmp_path / "system bus", create_socket),
        "folder": (tmp_path / "exports", Path.mkdir),
    }[kind]
    create(source)
    if kind.startswith("device"):
        wanted = sleeper(web, devices=(f"{source}:/dev/x",))
    else:
        wanted = sleeper(web, volumes=(Volume(source=str(source), target="/dev/x"),))
    watcher = StaleMountWatcher()
    before = await device.running(wanted)
    assert await check(device, watcher, wanted) == []
    remove(source)
    assert await check(device, watcher, wanted) == [str(source)]
    assert (await device.one(wanted)).process_key == before.process_key
    create(source)
    assert await check(device, watcher, wanted) == []
    inode = device.box.podman("exec", before.id, "busybox", "stat", "-c", "%i", "/dev/x")
    assert int(inode) == source.stat().st_ino
    assert (await device.plan(wanted)).statuses[0].restarts == 0


async def test_replaced_file_is_reported_once_and_restarts_nothing(device, web, tmp_path):
    source = tmp_path / "resolv.conf"
    source.write_text("old")
    wanted = sleeper(web, volumes=(Volume(source=str(source), target="/etc/x"),))
    watcher = StaleMountWatcher()
    before = await device.running(wanted)
    await check(device, watcher, wanted)
    (tmp_path / "new").write_text("new")
    (tmp_path / "new").replace(source)
    assert [await check(device, watcher, wanted) for _ in range(2)] == [[str(source)], []]
    assert (await device.one(wanted)).process_key == before.process_key


async def test_new_daemon_restarts_only_for_the_next_replug(device, web, dev):
    plug(dev / "lp0")
    wanted = sleeper(web, devices=(str(dev),))
    before = await device.running(wanted)
    watcher = StaleMountWatcher()
    for is_restarted in (False, True):
        remove(dev)
        plug(dev / "lp0")
        for _ in range(2):
            await check(device, watcher, wanted)
        assert ((await device.one(wanted)).process_key != before.process_key) == is_restarted


async def test_stopped_container_waits_for_its_device_folder(device, web, dev):
    plug(dev / "lp0")
    wanted = sleeper(web, devices=(str(dev),))
    before = await device.running(wanted)
    await device.runtime.stop(before.id, is_immediate=True)
    remove(dev)
    plan = await device.plan(wanted)
    assert (plan.actions, plan.statuses[0].state) == ((), "waiting")
    plug(dev / "lp0")
    assert (await device.running(wanted)).id == before.id


@pytest.mark.timeout(1200)
def test_the_daemon_notices_replaced_folders_from_its_systemd_sandbox(tmp_path: Path) -> None:
    """The containers' user is not root, so `ProtectProc=` could hide their mount tables."""
    deb = packaged_fleet.build_package(tmp_path)
    with packaged_fleet.packaged_fleet(tmp_path, 1) as (lab, (device,)):

        def sees(workload: str, path: str) -> bool:
            containers = device.containers("kiosk", workload)
            test = f"sh -c 'test -e {path}'"
            return any(device.succeeds(f"podman exec {each} {test}") for each in containers)

        def subjects(kind: str) -> list[str]:
            lines = lab.edgectl("events", "-o", "json").stdout.splitlines()
            return [each["subject"] for each in map(json.loads, lines) if each["kind"] == kind]

        packaged_fleet.apt_install(device, deb)
        device.run(CREATE)
        device.join()
        device.deploy(KIOSK)
        hidden = device.pid(device.container("kiosk", "hidden"))
        device.run(f"{REMOVE}; {CREATE}")
        device.wait(lambda: sees("printer", "/dev/usb/lp0"), "the printer", 120)
        device.wait(lambda: sees("bus", "/bus/socket"), "the socket", 120)
        device.wait(lambda: "kiosk/hidden" in " ".join(subjects("stale-mount")), "an event", 120)
        assert device.pid(device.container("kiosk", "hidden")) == hidden
        assert not subjects("restarted")
