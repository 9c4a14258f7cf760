"""Busy files are compared by quick hashes, and a collision hides no change for good."""

import os
import shutil
from pathlib import Path

import pytest

from node.replication.engine import jobs, operations, scanner, transfer
from node.replication.engine.operations import CHUNK_BYTES
from node.replication.engine.snapshots import SnapshotTaker
from tests.support.replication import VOLUME, Pair, tree
from tests.support.restore_points import before_each_pause

CONTENT = b"x" * 3 * CHUNK_BYTES


@pytest.fixture
def table(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file that has been copied and never settles. Its quick hashes cover only a few bytes."""
    monkeypatch.setattr(scanner, "_is_old", lambda _: False)
    monkeypatch.setattr(operations, "quick_hash", lambda data: hash((len(data), data[:8])))
    path = pair.volume / "folder" / "table"
    path.parent.mkdir()
    path.write_bytes(CONTENT)
    pair.note_update()
    pair.sync()
    return path


def change(table: Path, *, collides: bool) -> None:
    with table.open("r+b") as file:
        file.seek(CHUNK_BYTES + 8 * collides)
        file.write(os.urandom(8))


def is_current(pair: Pair) -> bool:
    return tree(pair.receiver.copy) == tree(pair.volume)


def test_only_changed_chunks_get_digests(pair, table, monkeypatch):
    digested = []
    digests = operations.block_digests
    monkeypatch.setattr(operations, "block_digests", lambda e: digested.append(1) or digests(e))
    change(table, collides=False)
    before_each_pause(monkeypatch, lambda: change(table, collides=False))
    pair.sync()
    assert len(digested) == 2
    assert is_current(pair)


@pytest.mark.parametrize("size", [0, 5000, CHUNK_BYTES, CHUNK_BYTES + 5000])
def test_a_file_that_shrinks_and_gets_its_content_back_is_copied(pair, table, size):
    os.truncate(table, size)
    pair.sync()
    table.write_bytes(CONTENT)
    pair.sync()
    assert is_current(pair)


@pytest.mark.parametrize("cause", ["move", "settled", "next day", "next change", "restart"])
def test_a_hidden_change_is_copied_later(pair, table, monkeypatch, cause):
    change(table, collides=True)
    pair.sync()
    assert not is_current(pair)
    if cause == "settled":
        monkeypatch.setattr(scanner, "_is_old", lambda _: True)
    elif cause == "next day":
        monkeypatch.setattr(transfer, "VERIFY_INTERVAL", 0.0)
    elif cause == "next change":
        change(table, collides=False)
    elif cause == "restart":
        pair.sender.restart()
    pair.sync("final" if cause == "move" else "snapshot")
    assert is_current(pair)


@pytest.mark.parametrize("when", ["earlier sync", "pause"])
def test_the_restore_point_of_an_update_has_a_hidden_change(pair, table, monkeypatch, when):
    with monkeypatch.context() as patch:
        if when == "pause":
            (pair.volume / "other").touch()
            before_each_pause(patch, lambda: change(table, collides=True))
        else:
            change(table, collides=True)
            pair.sync()
        pair.is_for_point = True
        failed = pair.start_sync()
        assert failed.sent.problem
        assert failed.received.taken_at is None
    pair.sync()
    before = tree(pair.volume)
    pair.note_update()
    change(table, collides=False)
    pair.sync()
    (point,) = pair.receiver.points()
    assert tree(pair.receiver.export(point.id)) == before


@pytest.mark.parametrize("collides", [False, True])
def test_a_backup_fails_rather_than_lack_a_change(pair, table, monkeypatch, collides):
    before_each_pause(monkeypatch, lambda: change(table, collides=collides))
    job = jobs.BackupJob(volumes={VOLUME: str(pair.volume)}, writers=())
    assert bool(pair.sender.submit(job, name="backups/one").result().problem) == collides


@pytest.mark.parametrize(
    "write",
    [
        lambda table: change(table, collides=False),
        lambda table: shutil.rmtree(table.parent),
        lambda table: table.unlink() or table.mkdir(),
    ],
    ids=["changed", "deleted", "replaced"],
)
def test_a_write_after_the_pause_is_no_collision(pair, table, monkeypatch, write):
    confirm = SnapshotTaker.confirm
    monkeypatch.setattr(SnapshotTaker, "confirm", lambda taker: write(table) or confirm(taker))
    change(table, collides=False)
    before = tree(pair.volume)
    pair.is_for_point = True
    pair.sync()
    assert tree(pair.receiver.copy) == before
