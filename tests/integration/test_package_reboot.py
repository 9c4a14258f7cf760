"""The console's Reboot button, for a device with the Debian package under systemd."""

import json
from pathlib import Path

import pytest

from tests.support import browser, packaged_fleet
from tests.support.console_actions import expect_state, start
from tests.support.labs import wait
from tests.support.package_upgrades import WEB, reports_healthy_replicas

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
NSPAWN_REBOOT_CODE = 133


def test_the_button_causes_one_boot_and_one_audit_entry(tmp_path: Path) -> None:
    deb = packaged_fleet.build_package(tmp_path)
    with packaged_fleet.packaged_fleet(tmp_path, 1) as (lab, (device,)):
        machine = device.machine

        def list_boots() -> list[str]:
            return [e["boot_id"] for e in json.loads(device.run("journalctl --list-boots -o json"))]

        def list_audit_entries() -> list[tuple[str, str, str]]:
            entries = map(json.loads, lab.edgectl("audit", "-o", "json").stdout.splitlines())
            return [(each["type"], each["action"], each["node"]) for each in entries]

        packaged_fleet.apt_install(device, deb)
        device.join()
        device.deploy(WEB)
        wait(lambda: not lab.rows("upgrade", "status")["without_updater"], "its updater")
        boots = list_boots()
        entries = list_audit_entries()
        prefix = browser.network_prefix(lab, "broker")
        with (
            browser.started(lab.folder, prefix) as chromium,
            browser.open_console(chromium, lab.environment, prefix) as page,
        ):
            start(page, f"/nodes/{device.name}", f"Reboot {device.name}", device.name)
            # systemd-nspawn exits when its machine reboots, so the test stands in for the firmware.
            wait(lambda: machine.process.poll() is not None, "the shutdown", within=300)
            assert machine.process.returncode == NSPAWN_REBOOT_CODE
            machine.cut_power()
            machine.start()
            expect_state(page, "done")
        device.wait(lambda: reports_healthy_replicas(device), "the replica runs again")
        assert machine.process.poll() is None
        assert list_boots()[:-1] == boots
        assert list_audit_entries() == [*entries, ("verified", "reboot", device.name)]
