"""The arm64 recipe as far as no emulation is needed: packages, wheels, partitions.

`./dev image-test-arm64` builds and boots it, which takes a quarter of an hour.
"""

from pathlib import Path

import pytest

from edge.image import disk
from edge.image.content import debian, recipe, tools, wheels
from edge.image.content.parts import BuildOptions
from edge.image.layout import assemble, fat, gpt
from edge.image.layout.card import CardContents
from tests.support import images

ROOT = Path(__file__).parents[2]
AARCH64 = 0xB7
ARM64 = recipe.read(ROOT / "firmware-images", "debian-arm64")


@pytest.mark.long
def test_every_package_can_be_installed(tmp_path: Path) -> None:
    """Debian has them all for this machine, and they go together; firmware too."""
    wishes = BuildOptions(ssh_key="ssh-ed25519 A", has_firmware=True)
    command = debian.mmdebstrap_command(ARM64, wishes, tmp_path)
    # Nothing of it runs here: the machine that tests this need not be able to.
    command[1:1] = ["--simulate", "--skip=check/qemu"]
    said: list[str] = []
    tools.stream_command(*command, on_line=said.append, env={})
    chosen = {line.split()[1] for line in said if line.startswith("Inst ")}
    assert {name.split(":")[0] for name in chosen} >= set(recipe.debian_packages(ARM64, wishes))


def test_every_wheel_exists(tmp_path: Path) -> None:
    """Compiled ones for the target, hashes checked: nothing is built on a device."""
    lock = ARM64.common / "requirements.lock"
    wheels.create_venv(ROOT, lock, "arm64", tmp_path / "payload")
    found = tmp_path / "payload" / wheels.VENV_DIR / wheels.SITE_PACKAGES
    compiled = sorted(path.name for path in found.rglob("*.so"))
    assert "_sodium.abi3.so" in compiled
    assert {machine(path) for path in found.rglob("*.so")} == {AARCH64}


def machine(path: Path) -> int:
    """Return what a program is for (elf(5), e_machine)."""
    return int.from_bytes(path.read_bytes()[18:20], "little")


def test_its_disk_is_one_of_its_own(tmp_path: Path) -> None:
    """The boot loader where this machine's firmware looks, roots of its own type."""
    parts = images.parts(tmp_path / "parts", "arm64")
    made = tmp_path / "shop.img"
    assemble.assemble(parts, CardContents(join=images.join_text()), made, images.silent)
    table = disk.read_partition_table(made)
    names = fat.list_folder(
        fat.partition_volume(made, table[gpt.ESP_NAME], images.EPOCH), "EFI/BOOT"
    )
    assert names == ["BOOTAA64.EFI"]
    assert gpt.detect_architecture(table) == "arm64"
