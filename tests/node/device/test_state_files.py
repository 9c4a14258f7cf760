"""State files keep their values, and each handles damage as it declares."""

import pytest

from edge.errors import StoreError
from node.device import checksum
from node.device.state_files import RunFolder, StateFile, StateFolder
from node.failover.state_store import STATE_FILE
from node.rollout.manager import BAKE_FILE, OFFLINE_FILE

COUNTS = StateFile("counts.json", dict[str, int], on_damage="raise")
DAMAGE = {
    "no checksum": lambda path, _file: path.write_bytes(b"{}"),
    "truncated JSON": lambda path, _file: checksum.write(path, b"{"),
    "wrong type": lambda path, _file: checksum.write(path, b"[1]"),
    "too large": lambda path, file: checksum.write(path, b"{}" + b" " * file.max_bytes),
}


@pytest.fixture(params=DAMAGE)
def folder_with_damaged(request, tmp_path):
    def prepare(file):
        DAMAGE[request.param](tmp_path / file.name, file)
        return StateFolder(tmp_path)

    return prepare


@pytest.mark.parametrize("folder", [StateFolder, RunFolder])
def test_a_value_survives_a_restart_until_it_is_removed(tmp_path, folder):
    folder(tmp_path).save(COUNTS, {"a": 1})
    assert folder(tmp_path).load(COUNTS) == {"a": 1}
    folder(tmp_path).save(COUNTS, None)
    assert folder(tmp_path).load(COUNTS) is None


def test_an_unchanged_value_is_not_written_after_a_restart(tmp_path):
    StateFolder(tmp_path).save(COUNTS, {"a": 1})
    inode = (tmp_path / COUNTS.name).stat().st_ino
    StateFolder(tmp_path).save_if_changed(COUNTS, {"a": 1})
    assert (tmp_path / COUNTS.name).stat().st_ino == inode


def test_a_value_is_written_again_after_its_removal(tmp_path):
    folder = StateFolder(tmp_path)
    folder.save_if_changed(COUNTS, {"a": 1})
    folder.save(COUNTS, None)
    folder.save_if_changed(COUNTS, {"a": 1})
    assert folder.load(COUNTS) == {"a": 1}


def test_damaged_failover_state_raises_and_can_be_replaced(folder_with_damaged):
    folder = folder_with_damaged(STATE_FILE)
    with pytest.raises(StoreError, match=STATE_FILE.name):
        folder.load(STATE_FILE)
    folder.save_if_changed(STATE_FILE, STATE_FILE.shape())
    assert folder.load(STATE_FILE) == STATE_FILE.shape()


def test_damaged_bake_state_is_set_aside(folder_with_damaged):
    folder = folder_with_damaged(BAKE_FILE)
    assert folder.load(BAKE_FILE) is None
    assert folder.damaged == ["trials.json"]
    assert folder.exists("damaged/trials.json")


def test_damaged_offline_state_counts_as_missing(folder_with_damaged):
    folder = folder_with_damaged(OFFLINE_FILE)
    assert folder.load(OFFLINE_FILE) is None
    assert not folder.damaged
