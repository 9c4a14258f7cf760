"""Detecting installed Debian packages."""

import pytest

from edge.install import packages, system
from edge.install.steps import InstallRequirements


@pytest.mark.parametrize("needed", [packages.DEVICE_PACKAGES, packages.HUB_PACKAGES])
def test_finds_installed_packages(needed):
    """`./dev` installs all of them, so a miss means a wrong program name."""
    assert system.inspect_system(InstallRequirements(packages=needed)).missing_packages == ()


def test_reports_a_missing_package_by_its_debian_name():
    needs = InstallRequirements(packages={"iptables": ("no-such-program",), "podman": ("podman",)})
    assert system.inspect_system(needs).missing_packages == ("iptables",)
