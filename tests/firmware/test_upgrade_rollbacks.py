"""Broken systems roll back by themselves, and their upgrade stops at the first wave.

The first wave is an emulated device. The second is a lab device that reports the same system, and
has no updater: it only shows whether the hub lets it start.
"""

import re
from collections.abc import Iterator

import pytest

from edge.upgrades.releases import LOADER_COUNTS_FEATURE
from node.settings import Settings
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record
from tests.support import image_device, systems
from tests.support.image_device import ImageDevice
from tests.support.labs import wait
from tests.support.systems import Variants

DEADLINE = 240
"""Seconds. The last test shows that a healthy system meets it."""
FAIL = "#!/bin/sh\nexit 1\n"
FAULTS = {
    "crash": ({"/opt/tutti/bin/edge-node": FAIL}, DEADLINE, "crashed"),
    "containers": ({"/usr/bin/crun": FAIL}, DEADLINE, "store|Podman|container"),
    "network": ({"/etc/systemd/system/systemd-networkd.service": ""}, DEADLINE, "the hub"),
    "nftables": ({"/usr/sbin/nft": "#!/bin/sh\nexit 127\n"}, DEADLINE, "nft"),
    "hang": ({"/usr/lib/systemd/systemd": "#!/bin/sh\nexec sleep infinity\n"}, 10, "hung"),
}
"""The files that break a system, the trial's deadline, and a pattern for the reported cause."""

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def variants(tmp_path_factory: pytest.TempPathFactory) -> Variants:
    return systems.prepare(tmp_path_factory.mktemp("variants") / "systems")


@pytest.fixture(scope="module")
def device(tmp_path_factory: pytest.TempPathFactory, variants: Variants) -> Iterator[ImageDevice]:
    folder = tmp_path_factory.mktemp("rollbacks")
    with image_device.enrolled(folder, variants, variants.build("first")) as device:
        record = Record(system=systems.NAME, architecture="amd64", capacity=2**30)
        second_wave(device).write_record(record)
        device.lab.lab("kill", "n1")
        device.lab.lab("boot", "n1")
        wait(lambda: not device.progress()["without_updater"], "n1 reports its system")
        yield device


@pytest.fixture(scope="module")
def data(device: ImageDevice) -> str:
    return device.store_data()


def second_wave(device: ImageDevice) -> Exchange:
    return Exchange(Settings(state=device.lab.machine("n1") / "state"))


def has_second_wave_started(device: ImageDevice) -> bool:
    return second_wave(device).blob_file("any").parent.exists()


@pytest.mark.parametrize("fault", FAULTS)
def test_broken_system_rolls_back(
    device: ImageDevice, variants: Variants, data: str, fault: str
) -> None:
    files, deadline, cause = FAULTS[fault]
    device.upgrade(variants.build(fault, files), deadline)
    status = device.wait_for_result()
    print(f"{fault}: {status['reason']}")
    assert status["state"] == "failed"
    assert re.search(cause, status["reason"])
    assert device.inspect() == ("first", data)
    device.wait_until_serving()
    if fault != "hang":  # that system never had a journal
        assert "rolling back" in device.run("cat /var/lib/tutti-upgrade/failure.log")
    assert LOADER_COUNTS_FEATURE in device.features()
    progress = device.progress()
    assert [wave["devices"] for wave in progress["waves"]] == [1, 1]
    assert progress["wave"] == 0
    assert not has_second_wave_started(device)


def test_healthy_system_opens_the_second_wave(
    device: ImageDevice, variants: Variants, data: str
) -> None:
    device.upgrade(variants.build("healthy"), DEADLINE)
    status = device.wait_for_result()
    assert status["state"] == "committed", status["reason"]
    wait(lambda: has_second_wave_started(device), "the second wave downloads")
    assert device.inspect() == ("healthy", data)


def test_healthy_system_outlives_the_boot_watchdog(device: ImageDevice, data: str) -> None:
    boot = device.run("cat /proc/sys/kernel/random/boot_id")
    timeout = "$(grep -Po 'tutti.trial=\\K\\d+' /proc/cmdline)"
    device.run(f"until [ $(cut -d. -f1 /proc/uptime) -gt $(({timeout} + 30)) ]; do sleep 5; done")
    assert device.run("cat /proc/sys/kernel/random/boot_id") == boot
    assert device.inspect() == ("healthy", data)


def test_abort_replaces_the_healthy_system(device: ImageDevice, data: str) -> None:
    device.lab.edgectl("upgrade", "abort", "--yes", "--timeout", "20m")
    assert device.inspect() == ("first", data)
    assert device.run("ls /efi/loader/entries").split() == ["tutti-a.conf", "tutti-b.conf"]
