"""A marker proves which sync a primary's disk contains, and which of its volumes had files."""

import os
import shutil
import time
from types import SimpleNamespace

import pytest

from edge.errors import StoreError
from node.replication.engine import jobs, markers
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.slot_file import SlotFile
from node.replication.model.lineage import Position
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


def is_unchanged(pair: Pair, sync: int) -> bool:
    job = jobs.CompareJob({VOLUME: str(pair.volume)}, pair.marker, Position(1, sync))
    return pair.sender.run(job).is_unchanged


def test_volume_equals_only_its_last_sync_after_a_boot(pair):
    (pair.volume / "link").symlink_to("folder")
    path = pair.volume / "rows"
    path.write_bytes(os.urandom(3 * 2**20))
    pair.sync("final")
    path.write_bytes(bytes(2**20) + b"row")
    pair.sync("final")
    pair.sender.restart()
    check(pair)
    assert (is_unchanged(pair, 2), is_unchanged(pair, 3)) == (False, True)


@pytest.mark.parametrize("keeps_time", [False, True])
def test_write_after_the_last_sync_is_found_even_if_its_time_was_lost(pair, keeps_time):
    path = pair.volume / "folder" / "file"
    before = path.stat()
    assert is_unchanged(pair, 1)
    with path.open("r+b") as file:
        file.write(b"sale")
    os.utime(path, ns=(0, before.st_mtime_ns if keeps_time else 1))
    assert not is_unchanged(pair, 1)


def test_large_volume_gets_its_digest_when_it_is_idle(pair, monkeypatch):
    monkeypatch.setattr(markers, "MAX_EAGER_INDEX_BYTES", 0)
    pair.sync("final")
    assert not is_unchanged(pair, 2)
    pair.sync()
    assert is_unchanged(pair, 2)


@pytest.mark.parametrize(("has_idle_sync", "expected"), [(False, 3300), (True, 0)])
def test_file_times_reveal_writes_long_after_the_last_sync(
    pair, monkeypatch, has_idle_sync, expected
):
    with monkeypatch.context() as patch:
        patch.setattr(markers, "time", SimpleNamespace(time=lambda: time.time() - 3600))
        pair.sync("final")
    if has_idle_sync:
        pair.sync()
    (pair.volume / "rows").write_bytes(b"sale")
    check(pair)
    job = jobs.CompareJob({VOLUME: str(pair.volume)}, pair.marker, Position(1, 2))
    assert pair.sender.run(job).unsynced_for == pytest.approx(expected, abs=60)
