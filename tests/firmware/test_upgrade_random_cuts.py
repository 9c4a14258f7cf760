"""Power cuts at random moments of a system upgrade: one of the two systems starts, with its data.

The disk is copied many times during one upgrade, and a device is then booted from each copy.
"""

import itertools
import random
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import image_device, seeds, systems
from tests.support.image_device import UPGRADE_TIMEOUT, ImageDevice

CUTS = 20
PARTS = ("first", "second", "third")
"""The night run selects its parts by these words."""
MAX_SECONDS_BETWEEN_COPIES = 15.0

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@dataclass(frozen=True)
class Cuts:
    """The disks that the cuts have left, and the digests of the data that they must hold."""

    original: ImageDevice
    data: str
    disks: list[Path]


@pytest.fixture(scope="module")
def cuts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cuts]:
    folder, moments = tmp_path_factory.mktemp("cuts"), random.Random(seeds.seed())
    variants = systems.prepare(folder / "systems")
    with image_device.enrolled(folder, variants, variants.build("old")) as device:
        data, disks = device.store_data(), []
        device.upgrade(variants.build("new"))
        ends_at = time.monotonic() + UPGRADE_TIMEOUT
        for number in itertools.count(1):
            state = device.status()["state"]
            assert state != "failed"
            assert time.monotonic() < ends_at
            # Reservoir sampling: each moment is equally likely, and the copies fit on the disk.
            if number <= CUTS or moments.randrange(number) < CUTS:
                if number > CUTS:
                    shutil.rmtree(disks.pop(moments.randrange(CUTS)))
                disks.append(folder / f"{number:03}-{state}")
                device.copy_disk(disks[-1])
            if state == "committed" and number >= CUTS:
                break
            time.sleep(moments.uniform(0, MAX_SECONDS_BETWEEN_COPIES))  # the test's input
        device.machine.cut_power()
        device.lab.cut_hub_and_broker()
        yield Cuts(device, data, moments.sample(disks, CUTS))


@pytest.mark.parametrize("number", range(CUTS), ids=lambda n: f"{n}-{PARTS[n % len(PARTS)]}")
def test_device_recovers_without_the_hub(cuts: Cuts, number: int) -> None:
    lab, disk = cuts.original.lab, cuts.disks[number]
    device = image_device.plug_in(lab, lab.folder / "card.img", cuts.original.machine.key, disk)
    device.machine.start()
    try:
        device.wait_until_serving()
        variant, data = device.inspect()
    finally:
        device.machine.cut_power()
    print(f"cut {disk.name}: the {variant} system started")
    assert variant in {"old", "new"}
    assert data == cuts.data
