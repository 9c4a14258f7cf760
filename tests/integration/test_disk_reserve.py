"""The reserve and the boot counter on a real ext4."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from edge.util.units import MIB
from node.device.store import StateStore
from node.disk import rules
from node.disk.reserve import Reserve
from tests.support import manual_node
from tests.support.disks_and_cgroups import LoopDisk

pytestmark = pytest.mark.long


@pytest.fixture
def disk(tmp_path) -> Iterator[LoopDisk]:
    with closing(LoopDisk(tmp_path / "disk", 160)) as disk:
        yield disk


def fill(disk: LoopDisk) -> None:
    for number in range(3):
        manual_node.fill(disk.path / f"ballast{number}")
        disk.written_bytes()  # writing the cache out returns a few blocks


def test_reserve_writes_only_metadata_and_only_once(disk):
    reserve, before = Reserve(disk.path), disk.written_bytes()
    reserve.refill()
    after = disk.written_bytes()
    assert len(reserve.parts()) == rules.RESERVE_PARTS
    assert after - before < MIB
    reserve.refill()
    assert not reserve.is_exhausted()
    assert disk.written_bytes() == after


def test_released_part_stays_free(disk):
    reserve = Reserve(disk.path)
    reserve.refill()
    fill(disk)
    assert reserve.is_exhausted()
    assert reserve.release_part()
    reserve.refill()
    assert not reserve.is_exhausted()


def test_boot_counter_advances_without_a_free_block(disk):
    assert StateStore(disk.path).next_boot_number(8) == 9
    fill(disk)
    assert [StateStore(disk.path).next_boot_number() for _ in range(2)] == [10, 11]
