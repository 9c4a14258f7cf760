"""The floating address on packaged devices that start at the last release.

The tests share two devices under real systemd, and run in order.
"""

import json
import shutil
from collections.abc import Iterator

import pytest

from tests.stock.device import Device
from tests.support import clients, floating_device, packaged_fleet
from tests.support.floating_device import (
    has_raw_sockets,
    is_served,
    kernel_entries,
    set_address,
    wait_for_expiry,
    wait_until_served,
)
from tests.support.package_upgrades import BASE, Fleet, main_pid
from tests.support.packaged_fleet import apt_install, edit_package

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]
RECORD_ADDRESSES = "[Service]\nExecStop=+/bin/sh -c 'ip address >/root/addresses'\n"
"""A drop-in that lists the addresses just before the daemon receives SIGTERM."""
LIST_HELPERS = "systemctl list-units --plain --no-legend --state=running edge-guard* edge-wire*"
RECORD_HELPERS = f"[Service]\nExecStop=+/bin/sh -c '{LIST_HELPERS} >/root/helpers'\n"
POWER_OFF = "systemctl --no-block --job-mode=replace-irreversibly start poweroff.target"


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    folder = tmp_path_factory.mktemp("lab")
    deb = packaged_fleet.build_package(folder).rename(folder / f"{BASE}.deb")
    edit_package(deb, "arm64", architecture="arm64")  # no device installs it
    with packaged_fleet.packaged_fleet(folder, 2) as (lab, devices):
        for device in devices:
            # A candidate needs its tunnel, and the host's kernel may lack WireGuard.
            if program := shutil.which("wireguard-go"):
                shutil.copy(program, device.machine.root / "usr/bin")
            apt_install(device, packaged_fleet.released_package())
            device.join()
        devices[0].deploy(floating_device.SHOP)
        yield Fleet(lab, deb, *devices)


def wait_for_roles(fleet: Fleet) -> tuple[Device, Device]:
    """Return the holder and the standby."""

    def find_roles() -> tuple[Device, Device] | None:
        roles = {local_state(each): each for each in fleet.devices}
        is_settled = roles.keys() == {"holding", "standby"}
        return (roles["holding"], roles["standby"]) if is_settled else None

    return fleet.d1.wait(find_roles, "a holder and a standby", within=120)


def local_state(device: Device) -> str:
    """Return the state of the daemon that runs now. The hub may still have an earlier one."""
    status = json.loads(device.run("edge-node status -o json 2>/dev/null || :") or "{}")
    is_current = str(status.get("pid")) == main_pid(device)
    return (status["floating_address"] or {}).get("state", "") if is_current else ""


def test_an_upgrade_keeps_the_address(fleet: Fleet) -> None:
    set_address(fleet.lab, fleet.lab.layout.floating_address)
    fleet.wait_for_updaters()
    fleet.upgrade(edit_package(fleet.deb, "new"))
    assert has_raw_sockets(fleet.d1, main_pid(fleet.d1))
    wait_for_roles(fleet)
    assert is_served(fleet.lab)


def test_a_daemon_restart_keeps_the_holder_and_loses_no_request(fleet: Fleet) -> None:
    holder, standby = wait_for_roles(fleet)
    with clients.load([fleet.lab.layout.floating_address]) as load:
        holder.run("systemctl restart edge-node")
        assert wait_for_roles(fleet) == (holder, standby)
    assert load.answered
    assert not load.refused, load


def test_the_address_moves_before_a_shutdown(fleet: Fleet) -> None:
    holder, standby = wait_for_roles(fleet)
    for unit, drop_in in (("edge-node", RECORD_ADDRESSES), ("edge-shutdown", RECORD_HELPERS)):
        holder.run(f"mkdir -p /run/systemd/system/{unit}.service.d")
        holder.write(f"/run/systemd/system/{unit}.service.d/record.conf", drop_in)
    helpers = holder.run(f"{LIST_HELPERS} | cut -d' ' -f1").split()
    holder.run(f"systemctl daemon-reload && {POWER_OFF}")
    holder.machine.process.wait(timeout=180)
    holder.machine.cut_power()
    assert is_served(fleet.lab)
    holder.machine.start()
    assert helpers
    assert holder.run("cut -d' ' -f1 helpers").split() == helpers
    addresses = holder.run("cat addresses")
    assert f"{holder.address}/" in addresses
    assert f"{fleet.lab.layout.floating_address}/" not in addresses
    assert wait_for_roles(fleet) == (standby, holder)


def test_uninstalling_leaves_no_address(fleet: Fleet) -> None:
    holder, standby = wait_for_roles(fleet)
    holder.run("apt-get remove -qy tutti-node")
    wait_for_expiry(holder)
    wait_until_served(standby)
    assert kernel_entries(standby)
    standby.run("edge-node uninstall --purge --yes")
    wait_for_expiry(standby)
