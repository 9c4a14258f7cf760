"""Containers stay confined by AppArmor, and their processes can still signal each other.

The tests build on each other, and the first one installs Tutti.
"""

from pathlib import Path

import pytest

from edge.install import apparmor
from tests.stock.device import Device

SIGNAL_CHILD = "sleep 600 & kill $!"
RULES = apparmor.APPARMOR_RULES_FILE.path
DENY = f"{Path(RULES).parent}/deny"


def test_the_package_fixes_containers_that_already_run(
    guest: Device, request: pytest.FixtureRequest
) -> None:
    """Podman's profile is loaded before the package arrives, as in an upgrade."""
    options = "--init --security-opt no-new-privileges --network none"
    guest.run(f"podman run -dq --name early {options} {guest.lab.registry}/web:1 sleep 7200")
    started = guest.pid("early")
    guest.shell("early", SIGNAL_CHILD, code=int(guest.has_stacked_profiles))
    device: Device = request.getfixturevalue("device")
    device.shell("early", f"{SIGNAL_CHILD} && cat /proc/1/environ")  # needs the ptrace rule
    assert device.pid("early") == started
    device.assert_confined("early")


def test_install_fails_while_signals_are_denied(device: Device) -> None:
    """The test container notices, and the error names the rules."""
    device.run(f"echo 'deny signal set=term peer=containers-default-**,' >{DENY}")
    try:
        output = device.run("edge-node install", code=1)
    finally:
        device.run(f"rm {DENY}")
    assert RULES in output.splitlines()[-1]
    assert device.run("podman ps -a --format '{{.Names}}'") == "early"


def test_install_applies_the_rules_without_the_package(device: Device) -> None:
    """As after pip: `edge-node install` writes the file and reloads the profile."""
    device.run(f"rm {RULES}")
    device.shell("early", SIGNAL_CHILD, code=1)
    device.run("edge-node install")
    device.shell("early", SIGNAL_CHILD)
    device.assert_confined("early")
    device.run("podman rm -f -t 0 early")


def test_the_profiles_of_the_system_compile_with_the_rules(device: Device) -> None:
    """Each of them includes the rules. This also fills AppArmor's cache for later boots."""
    device.run("systemctl reload apparmor")
