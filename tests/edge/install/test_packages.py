"""What shows that a package is there has to be what Debian's package brings."""

import pytest

from edge.install import packages, system
from edge.install.steps import Requirements


@pytest.mark.parametrize("needed", [packages.DEVICE_PACKAGES, packages.HUB_PACKAGES])
def test_what_is_installed_is_found(needed):
    """`./dev` installed it all here; a wrong name would ask for it for ever."""
    assert system.inspect(Requirements(packages=needed)).missing_packages == ()


def test_what_is_not_there_is_missed():
    """By the name that apt knows."""
    needs = Requirements(packages={"iptables": ("no-such-program",), "podman": ("podman",)})
    assert system.inspect(needs).missing_packages == ("iptables",)
