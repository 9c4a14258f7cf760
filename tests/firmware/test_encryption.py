"""An encrypted image: its first boot, its upgrades, and damage to its state partition.

The lab's ``n1`` unlocks it. The tests build on each other.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.tools.image.content.payload import SITE_PACKAGES
from node.encryption import fscrypt
from tests.support import firmware, image_device, labs, systems
from tests.support.image_device import DATA_FILE, UPGRADE_TIMEOUT, ImageDevice
from tests.support.labs import wait
from tests.support.systems import Variants

DEADLINE = 300  # seconds for each trial
ENCRYPT = ("--encrypt", "--boot-offline")
ENCRYPTED_FOLDERS = ("/var/lib/containers", "/var/lib/tutti-node/encrypted")
PARTITION = "/dev/disk/by-partlabel/tutti-state"
SUPERBLOCK_BYTES = 4096

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def variants(tmp_path_factory: pytest.TempPathFactory) -> Variants:
    return systems.prepare(tmp_path_factory.mktemp("variants") / "systems")


@pytest.fixture(scope="module")
def device(tmp_path_factory: pytest.TempPathFactory, variants: Variants) -> Iterator[ImageDevice]:
    first = variants.build("first")
    with labs.lab(tmp_path_factory.mktemp("encryption"), "--site", f"{firmware.SITE}:1") as lab:
        card = image_device.write_card(lab, variants, first, *ENCRYPT)
        device = image_device.plug_in(lab, card, variants.key)
        device.machine.start()
        try:
            device.lab.edgectl("node", "approve", wait_for_new_device(device, "n1"))
            yield device
        finally:
            print(device.machine.guest.console()[-3000:])
            print(device.machine.try_command("journalctl -n 40 -u edge-node"))
            device.machine.cut_power()


@pytest.fixture(scope="module")
def data(device: ImageDevice) -> str:
    return device.store_data()


def wait_for_new_device(device: ImageDevice, *known: str) -> str:
    def new_names() -> set[str]:
        return {row["name"] for row in firmware.members(device.lab)} - set(known)

    (name,) = wait(new_names, "enrolment", within=firmware.JOINS_WITHIN, every=5)
    return name


def assert_encrypted(device: ImageDevice) -> None:
    for folder in ENCRYPTED_FOLDERS:
        assert "Encrypted" in device.run(f"lsattr -ld {folder}")


def wait_for_result(device: ImageDevice) -> dict[str, str]:
    def result() -> dict[str, str] | None:
        rows = (row for row in device.progress()["devices"] if row["name"] != "n1")
        return next((row for row in rows if row["state"] in {"committed", "failed"}), None)

    return wait(result, "the upgrade has ended", within=UPGRADE_TIMEOUT, every=5)


def erase_partition(device: ImageDevice, limit: int | None = None) -> None:
    """Cut the power, overwrite the start of the state partition or all of it, and boot."""
    block = f"/sys/class/block/$(basename $(realpath {PARTITION}))"
    sectors = device.run(f"sync && cat {block}/start {block}/size").split()
    start, size = (int(each) * 512 for each in sectors)
    device.machine.cut_power()
    firmware.write_zeros(device.machine.guest, start, limit or size)
    device.machine.start()


def test_the_first_boot_encrypts_the_store(device: ImageDevice, data: str) -> None:
    assert_encrypted(device)
    content = bytes.fromhex(device.run(f"od -An -v -tx1 -N32 {DATA_FILE}"))
    control = device.run("cat /proc/sys/kernel/random/uuid | tee /var/control && sync")
    disk = (device.machine.guest.folder / "disk.qcow2").read_bytes()
    assert control.encode() in disk
    assert content not in disk
    inside = "nsenter --mount -t $(systemctl show -p MainPID --value edge-node)"
    device.run(f"{inside} test -w /var/lib/containers/storage/tutti-reserve")


def test_a_healthy_upgrade_is_committed(device: ImageDevice, variants: Variants, data: str) -> None:
    device.upgrade(variants.build("healthy"), DEADLINE)
    status = wait_for_result(device)
    assert status["state"] == "committed", status["reason"]
    assert device.inspect() == ("healthy", data)


def test_a_trial_that_cannot_unlock_rolls_back(
    device: ImageDevice, variants: Variants, data: str
) -> None:
    """The kernel of that system seems to lack the call that adds a key."""
    variant, _ = device.inspect()
    source = Path(fscrypt.__file__).read_text() + "ADD_KEY = 0\n"
    folder = f"{SITE_PACKAGES}/node/encryption"
    bytecode = f"{folder}/__pycache__/{Path(fscrypt.__spec__.cached).name}"
    files = {f"{folder}/fscrypt.py": source, bytecode: ""}
    device.upgrade(variants.build("locked", files), DEADLINE)
    status = wait_for_result(device)
    assert status["state"] == "failed"
    assert "locked" in status["reason"]
    assert device.inspect() == (variant, data)
    device.wait_until_serving()


def test_a_damaged_partition_is_repaired_without_its_key(device: ImageDevice, data: str) -> None:
    erase_partition(device, SUPERBLOCK_BYTES)
    assert device.inspect()[1] == data
    assert "repairing it" in device.run("cat /run/tutti/state.json")
    assert "tutti-damaged" not in device.run("ls /dev/disk/by-partlabel")
    assert_encrypted(device)
    device.wait_until_serving()


def test_the_successor_of_a_damaged_partition_is_encrypted(device: ImageDevice) -> None:
    """The device has lost its identity, so it needs a new join file on its card."""
    known = [row["name"] for row in device.lab.rows("get", "nodes")]
    token = device.lab.edgectl("token", "create", "--site", firmware.SITE, *ENCRYPT).stdout
    erase_partition(device)
    assert "tutti-damaged" in device.run("ls /dev/disk/by-partlabel")
    device.machine.type("cat >/run/tutti/card/join.toml", token.encode())
    wait_for_new_device(device, *known)
    assert_encrypted(device)
