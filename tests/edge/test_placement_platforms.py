"""Selection of a machine's image from a multi-architecture index."""

import pytest
from msgspec.structs import replace

from edge.placement import platforms
from tests.support import builders as a


def image(*names):
    """Return an image for each of these architectures."""
    return [replace(a.image().platforms[0], architecture=each) for each in names]


@pytest.mark.parametrize(
    ("machine", "available", "expected"),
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
def test_selects_the_exact_platform_or_an_older_variant_like_podman(machine, available, expected):
    selected = platforms.select_platform(image(*available), machine)
    assert (selected and selected.architecture) == expected
