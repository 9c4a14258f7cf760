"""An encrypted device: its installation, a locked and an unlocked boot, and its removal.

The guest is this file's own, and the lab's ``n1`` unlocks it. The tests build on each other.
"""

import json
import mmap
import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.install import packages
from edge.model.sickness import SICK_PROBLEM_PREFIX, Cause
from hub.api.packages import PACKAGES_FOLDER
from node.encryption.disk_key import KEY_FILE
from tests.stock.device import STILL_STARTING, TIMEOUT, Device, boot
from tests.support import debian, firmware
from tests.support.firmware import SITE
from tests.support.labs import lab

STATE = "/var/lib/tutti-node"
STORE = "/var/lib/containers"
RECORD_FILE = f"{STORE}/storage/volumes/*data/_data/record"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
MARKER = secrets.token_hex(16)
"""The workload gets it as a secret, and writes it to its volume, its own layer and its log."""
TILL = """\
name = "till"

[workload.till]
image = "REGISTRY/web:1"
failover = "none"
ports = ["8080:80"]
volumes = ["data:/data"]
secrets = { marker = "$MARKER" }
require = { "tutti.encrypted" = "true" }
command = ["/bin/sh", "-c", '''
trap 'exit 0' TERM
[ -e /data/record ] || echo "$MARKER $(cat /proc/sys/kernel/random/uuid)" >/data/record
echo "$MARKER" | tee /layer
sync
httpd -p 80 -h /data
sleep 7200 & wait
''']
"""
OBSTACLES = {
    "swap": (
        "fallocate -l 16M /swap && chmod 600 /swap && mkswap /swap && swapon /swap",
        "swapoff -a",
        "swapoff -a && rm /swap",
    ),
    "file system": (f"mount -t tmpfs other {STORE}", "ext4", f"umount -R {STORE}"),
    "volume": ("podman volume create old", "podman system reset", "podman system reset -f"),
}
"""The command that makes a machine unsuitable, a part of the remedy, and the command for that."""


@pytest.fixture(scope="module", params=debian.SUITES)
def till(request, tmp_path_factory, dist: Path) -> Iterator[Device]:
    with lab(tmp_path_factory.mktemp("encryption"), "--site", f"{SITE}:1") as fleet:
        shutil.copytree(dist, fleet.layout.hub.state / PACKAGES_FOLDER)
        with boot(fleet, request.param, 1) as booted:
            yield booted


def join_command(till: Device, dist: Path) -> str:
    """Return the command, which installs the package if that is missing."""
    options = () if till.succeeds("command -v edge-node") else ("--packages", str(dist))
    token = ("token", "create", "--site", SITE, "--encrypt", "--boot-offline")
    return till.lab.edgectl(*token, "--print-join-command", *options).stdout.strip()


def read_record(till: Device) -> str:
    return firmware.wait_for_answer(f"http://{till.address}:8080/record", TIMEOUT)


def is_locked(till: Device) -> bool:
    status = json.loads(till.machine.try_command("cat /run/tutti-node/status.json") or "{}")
    kinds = [each["kind"] for each in status.get("problems", ())]
    return f"{SICK_PROBLEM_PREFIX}{Cause.LOCKED}" in kinds


def assert_units_work(till: Device) -> None:
    """The updater runs at each start of the daemon."""
    till.wait(lambda: not till.succeeds("systemctl is-active edge-upgrade"), "the updater ends")
    assert till.run("systemctl show -p Result --value edge-upgrade") == "success"
    assert not till.run("systemctl list-units -q --failed 'edge-*'")


def test_an_unsuitable_machine_is_refused_and_unchanged(till: Device, dist: Path) -> None:
    till.run(f"systemctl stop podman.service; mkdir -p {STORE}")
    for obstacle, remedy, repair in OBSTACLES.values():
        till.run(obstacle)
        assert remedy in till.run(join_command(till, dist), code=1)
        till.run(repair)
    assert "encrypt" not in till.run("tune2fs -l /dev/vda").split()
    for path in (STATE, "/etc/tutti/join.toml", packages.ENCRYPTED_PODMAN_CONFIG.path):
        till.run(f"test ! -e {path}")


def test_the_join_command_encrypts_the_mounted_root(till: Device, dist: Path) -> None:
    print(till.run(f"{join_command(till, dist)} || [ $? = {STILL_STARTING} ]"))
    till.wait_until_ready()
    till.lab.edgectl("node", "approve", till.name)
    till.set_secret("till/marker", MARKER)
    till.deploy(TILL)
    assert read_record(till).startswith(MARKER)
    assert MARKER in till.lab.edgectl("logs", "till").stdout
    till.assert_confined(till.container("till"))
    assert till.run("podman info -f {{.Store.ImageCopyTmpDir}}").startswith(f"{STORE}/")
    assert till.shell(till.container("till"), "ulimit -c") == "0"
    assert_units_work(till)


def test_the_raw_disk_has_no_marker_and_no_key(till: Device) -> None:
    control = secrets.token_hex(16)
    key = bytes.fromhex(till.run(f"od -An -v -tx1 {STATE}/{KEY_FILE}"))
    till.run(f"echo {control} >/root/control && sync")
    path = till.machine.guest.folder / "disk.qcow2"
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as disk:
        assert disk.find(control.encode()) >= 0
        assert disk.find(MARKER.encode()) < 0
        assert disk.find(key) < 0


def test_a_reboot_ends_unlocked(till: Device) -> None:
    record = read_record(till)
    boot_id = till.run(BOOT_ID)
    till.lab.edgectl("node", "reboot", till.name)
    till.machine.reconnect()
    assert till.run(BOOT_ID) != boot_id
    assert read_record(till) == record
    assert_units_work(till)


def test_a_locked_boot_keeps_the_store_until_a_neighbour_unlocks_it(till: Device) -> None:
    """Debian's own Podman units run at each boot, and so does a second installation here."""
    record = read_record(till)
    till.lab.lab("kill", "n1")
    till.power_cycle()
    till.wait(lambda: is_locked(till), "the device reports that it is locked")
    assert f"edgectl node unlock {till.name}" in till.run("edge-node status")
    listing = f"find {STORE} -printf '%i %T@ %s\\n' | sort | sha256sum"
    before = till.run(listing)
    assert not till.succeeds(f"test -e {RECORD_FILE}")
    assert not till.succeeds("podman ps")
    till.run("systemctl start podman-restart podman-auto-update podman-clean-transient || :")
    till.run("edge-node install")
    assert_units_work(till)
    assert till.run(listing) == before

    till.lab.lab("boot", "n1")
    assert read_record(till) == record
    till.wait_until_ready()
    inside = "nsenter --mount -t $(systemctl show -p MainPID --value edge-node)"
    till.run(f"{inside} test -w {STORE}/storage/tutti-reserve")
    assert_units_work(till)
    assert not [each for each in till.lab.rows("alerts") if each["kind"] == "data-lost"]


def test_a_purge_keeps_the_key_slots_while_there_is_a_volume(till: Device) -> None:
    assert STATE in till.run("edge-node uninstall --purge --yes", code=1)
    assert STATE in till.run("apt-get purge -qy tutti-node")
    till.run(f"test -s {STATE}/unlock.json && test -s {RECORD_FILE}")


def test_a_purge_without_volumes_leaves_a_plain_podman(till: Device, dist: Path) -> None:
    (package,) = dist.glob("tutti-node_*_amd64.deb")
    till.machine.put(package)
    till.run(f"podman volume rm --all && dpkg --unpack {package.name} && dpkg --purge tutti-node")
    for path in (STATE, STORE, packages.ENCRYPTED_PODMAN_CONFIG.path):
        till.run(f"test ! -e {path}")
    till.run("podman volume create new")
