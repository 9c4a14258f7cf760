"""Which image of several runs on a machine."""

import pytest
from msgspec.structs import replace

from edge.placement import platforms
from tests.support import builders as a


def image(*names):
    """Return an image for each of these architectures."""
    return [replace(a.image().platforms[0], architecture=each) for each in names]


@pytest.mark.parametrize(
    ("machine", "there", "taken"),
    [
        ("arm/v7", ("arm/v6", "arm/v7", "arm"), "arm/v7"),
        ("arm/v7", ("arm/v5", "arm/v6", "arm64"), "arm/v6"),
        ("arm/v7", ("arm", "amd64"), "arm"),
        ("arm/v6", ("arm/v7", "arm/v5"), "arm/v5"),
        ("arm/v6", ("arm/v7",), None),
        ("arm64", ("arm/v7", "arm"), None),
        ("amd64", ("386", "amd64"), "amd64"),
        ("riscv64", ("riscv64",), "riscv64"),
    ],
)
def test_a_machine_runs_what_podman_takes(machine, there, taken):
    """Its own first, then what was made for its elders; never upwards."""
    found = platforms.select_platform(image(*there), machine)
    assert (found and found.architecture) == taken
