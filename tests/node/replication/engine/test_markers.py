"""A marker proves which sync a primary's disk contains, and which of its volumes had files."""

import shutil

import pytest

from edge.errors import StoreError
from node.replication.engine import jobs
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.slot_file import SlotFile
from node.replication.lineage import Position
from tests.support.replication import VOLUME, Pair, change_times


@pytest.fixture
def pair(history) -> Pair:
    history.pair.marker = "first"
    (history.pair.volume / "folder").mkdir()
    history.write(10, name="folder/file")
    history.sync()
    return history.pair


def check(pair: Pair, previous="first", marker="first", *, is_boot=True) -> jobs.JobResult:
    volumes = {VOLUME: str(pair.volume)}
    job = jobs.CheckJob(volumes=volumes, previous=previous, marker=marker, is_boot=is_boot)
    return pair.sender.run(job)


def test_only_a_sync_that_commits_writes_the_marker(pair):
    before = change_times(pair.sender.store)
    pair.sync()
    pair.sync("precopy")
    assert check(pair).sent == Position(1, 1)
    assert change_times(pair.sender.store) == before
    pair.sync("final")
    pair.sender.run(jobs.DeleteJob())
    assert check(pair).base == Position(1, 4)


def test_the_marker_is_written_before_the_standby_commits(pair, monkeypatch):
    def fail(*_):
        raise StoreError("failed")

    monkeypatch.setattr(CopyStore, "commit", fail)
    assert all(pair.start_sync("final").problems)
    assert check(pair).sent == Position(1, 2)


def test_a_new_marker_has_no_position(pair):
    result = check(pair, "missing", "second")
    assert (result.sent, result.base) == (None, Position())


def test_a_marker_that_cannot_be_written_fails_no_job(pair):
    pair.marker = "first/below"
    assert check(pair, marker=pair.marker).base is None
    pair.sync("final")


@pytest.mark.parametrize("has_folder", [False, True])
def test_a_volume_that_lost_its_files_is_reported_at_each_boot(pair, has_folder):
    assert check(pair).emptied == ()
    shutil.rmtree(pair.volume)
    if has_folder:
        (pair.volume / "folder").mkdir(parents=True)
        (pair.volume / "db.pid").touch()
        (pair.volume / "link").symlink_to("db.pid")
    assert check(pair, "first", "second").emptied == (VOLUME,)
    assert check(pair, "second", "second").emptied == (VOLUME,)


@pytest.mark.parametrize("observe", [Pair.sync, lambda pair: check(pair, is_boot=False)])
def test_a_spool_is_never_reported(pair, observe):
    (path := pair.volume / "folder" / "file").unlink()
    observe(pair)
    path.touch()
    pair.sync()
    path.unlink()
    assert check(pair).emptied == ()


def test_a_torn_write_leaves_the_previous_value(pair):
    file = SlotFile(pair.volume / "slots", 64)
    file.write(b"first")
    file.write(b"second")
    old = file.path.read_bytes()
    file.write(b"third")
    new = file.path.read_bytes()
    for length in range(len(new) + 1):
        file.path.write_bytes(torn := new[:length] + old[length:])
        assert file.read() == (b"third" if torn == new else b"second")
