"""The two copies of the key slots."""

import pytest

from edge.encryption.slots import SlotFile
from edge.errors import StoreError
from node.device import checksum, slot_store
from node.encryption.folders import SLOTS_FILES
from tests.support.key_slots import N1, THIEF, route, site, slots_of


@pytest.mark.parametrize("damaged", SLOTS_FILES)
def test_one_copy_is_enough_and_repairs_the_other(tmp_path, damaged):
    stored = slots_of(site(N1))
    slot_store.save(tmp_path, stored)
    intact = (tmp_path / damaged).read_bytes()
    (tmp_path / damaged).write_bytes(intact.replace(b"n2", b"n9"))
    assert slot_store.load(tmp_path) == stored
    slot_store.save(tmp_path, stored)
    assert (tmp_path / damaged).read_bytes() == intact


def test_two_damaged_copies_stay_on_the_disk(tmp_path):
    slot_store.save(tmp_path, slots_of(site(N1)))
    for name in SLOTS_FILES:
        (tmp_path / name).write_bytes(bytes(100))
    assert slot_store.load(tmp_path) == SlotFile()
    assert all((tmp_path / name).exists() for name in SLOTS_FILES)


@pytest.mark.parametrize("interrupted", SLOTS_FILES)
def test_an_interrupted_change_leaves_the_old_or_the_new_slots(tmp_path, monkeypatch, interrupted):
    old = slots_of(site(N1))
    new = slots_of(site(N1), route(THIEF), old)
    slot_store.save(tmp_path, old)
    write = checksum.write

    def write_until_power_cut(path, content):
        if path == tmp_path / interrupted:
            raise StoreError("power cut")
        write(path, content)

    monkeypatch.setattr(checksum, "write", write_until_power_cut)
    with pytest.raises(StoreError):
        slot_store.save(tmp_path, new)
    assert slot_store.load(tmp_path) in (old, new)


@pytest.mark.parametrize("name", SLOTS_FILES)
def test_a_replaced_file_is_zeroed(tmp_path, name):
    slot_store.save(tmp_path, slots_of(site(N1)))
    new = slots_of(site(N1), route(THIEF))
    with (tmp_path / name).open("rb") as old:
        slot_store.save(tmp_path, new)
        assert set(old.read()) == {0}
    assert slot_store.load(tmp_path) == new
