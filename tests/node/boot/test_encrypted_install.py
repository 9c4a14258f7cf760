"""Which swap keeps a device from being encrypted. `./dev stock` tests the installation."""

from pathlib import Path

import pytest

from node.boot.encrypted_install import find_swap_problem

HEADER = "Filename Type Size Used Priority\n"
ZRAM = f"{HEADER}/dev/zram0 partition 100 0 5\n"


def machine(root: Path, contents: dict[str, str]) -> Path:
    for name, text in {"proc/swaps": HEADER, **contents}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


@pytest.mark.parametrize(
    ("contents", "swap"),
    [
        ({"proc/swaps": f"{ZRAM}/var/swap file 100 0 -2\n"}, "/var/swap"),
        ({"etc/fstab": "UUID=1f none swap sw 0 0\n"}, "UUID=1f"),
        ({"etc/fstab": "/dev/sda5 none swap\n"}, "/dev/sda5"),
        ({"proc/swaps": ZRAM, "sys/block/zram0/backing_dev": "/dev/loop0\n"}, "/dev/zram0"),
    ],
)
def test_swap_that_can_reach_a_disk_is_a_problem(tmp_path, contents, swap):
    assert swap in find_swap_problem(machine(tmp_path, contents))


@pytest.mark.parametrize(
    "contents",
    [
        {},
        {"proc/swaps": ZRAM, "sys/block/zram0/backing_dev": "none\n"},
        {"etc/fstab": "# /dev/sda4 none swap sw 0 0\n/dev/sda5 none swap sw,noauto 0 0\n"},
    ],
)
def test_other_swap_is_no_problem(tmp_path, contents):
    assert not find_swap_problem(machine(tmp_path, contents))
