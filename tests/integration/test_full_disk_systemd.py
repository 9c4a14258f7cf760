"""A full disk on a packaged device, in the sandbox of the real systemd unit."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.support import packaged_fleet
from tests.support.disks_and_cgroups import LoopDisk, run

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
WEB = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:1"\n'
WRITER = """
name = "rec"
[workload.a]
image = "REGISTRY/web:1"
volumes = ["v:/v"]
entrypoint = ["sh", "-c", "while sleep 1; do [ -e /v/go ] && dd if=/dev/zero bs=1k >> /v/go; done"]
"""
DATA = "/var/lib/containers/storage/volumes/tutti-rec_v/_data"


@pytest.mark.parametrize("full", ["var", "var/lib/containers"])
def test_device_boots_with_a_full_disk_and_is_repaired(tmp_path: Path, full: str) -> None:
    deb = packaged_fleet.build_package(tmp_path)
    with (
        closing(LoopDisk(tmp_path / "disk", 500)) as disk,
        packaged_fleet.packaged_fleet(tmp_path, 1) as (lab, (device,)),
    ):
        machine = device.machine
        folder = machine.root / full
        machine.cut_power()
        folder.mkdir(exist_ok=True)
        run("cp", "-aT", folder, disk.path)
        run("mount", "--bind", disk.path, folder)
        try:
            machine.start()
            packaged_fleet.apt_install(device, deb)
            device.join()
            device.deploy(WEB)
            device.deploy(WRITER)
            device.run("systemctl stop edge-node")
            device.run(
                f"for _ in 1 2 3; do dd if=/dev/zero bs=1k >>{DATA}/go; sync -f {DATA}; done"
            )
            machine.cut_power()
            machine.start()
            device.wait(lambda: "disk" in lab.edgectl("ps", "rec").stdout, "an eviction", 180)
            device.wait(lambda: "rec/v@d1" in lab.edgectl("doctor", code=None).stdout, "advice")
            device.wait(lambda: device.containers("web"), "the web server", 120)
            lab.edgectl("stop", "rec", "--yes")
            lab.edgectl("volumes", "remove", "rec/v@d1", "--yes")
            device.wait(
                lambda: "d1: the disk" not in lab.edgectl("doctor", code=None).stdout,
                "no problem",
                60,
            )
            assert len(list(disk.path.glob("**/tutti-reserve/*/blocks"))) == 8
            device.run("systemctl stop podman.socket || :")
            device.wait(lambda: device.succeeds("systemctl is-active podman.socket"), "Podman", 60)
        finally:
            run("umount", "--lazy", folder)
