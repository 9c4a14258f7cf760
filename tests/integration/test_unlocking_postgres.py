"""The shop's `leader` database on encrypted devices, while clients outside keep writing."""

import pytest

from tests.soak.leader import events
from tests.soak.leader.shop import start_shop
from tests.support.encrypted_lab import EncryptedLab

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def test_each_device_reboots_without_the_hub_and_no_write_is_lost(tmp_path):
    with start_shop(tmp_path, 3, 15, "disk", "--encrypt") as shop:
        site = EncryptedLab(shop.lab)

        def reboot(device: str) -> events.Outcome:
            outcome = events.cut_power(shop, device)
            site.wait_until_unlocked(device)
            return outcome

        shop.deploy()
        for device in shop.devices:
            site.wait_for(device, neighbours=[each for each in shop.devices if each != device])
        with shop.selling(), shop.hub_away():
            for device in (shop.leader(), *shop.standbys()):
                before = len(shop.acknowledged())
                result = events.measure(shop, f"reboot {device}", lambda d=device: reboot(d))
                assert not result.lost
                assert len(shop.acknowledged()) > before
                assert site.last_unlocker(device) in shop.devices
