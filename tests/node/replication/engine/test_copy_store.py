"""A copy that counts as complete has exactly the contents of its snapshot."""

import errno
import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from node.replication.engine import copy_store, jobs
from node.replication.engine.applier import Applier
from node.replication.engine.copy_store import JOURNAL_FILE, PARTIAL_JOURNAL_FILE, SNAPSHOT_FILE
from node.replication.engine.operations import Operation
from tests.support.file_changes import CHANGES, apply_changes
from tests.support.replication import Pair, pair_in, snapshot, tree


@contextmanager
def disk_full_after(count: int) -> Iterator[None]:
    """Interrupt each attempt to apply a journal after ``count`` operations, or at its end."""
    apply = Applier.apply

    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def apply_some(applier: Applier, batch: Iterable[Operation]) -> None:
        for operation in batch:
            applier.applied = getattr(applier, "applied", 0) + 1
            if applier.applied > count:
                fail()
            apply(applier, [operation])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Applier, "apply", apply_some)
        patch.setattr(Applier, "sync", fail)
        yield


def interrupt_second_sync(pair: Pair) -> Path:
    """Leave a journal that is applied in part, and return it."""
    for name in "abc":
        (pair.volume / name).write_text("old")
    pair.sync()
    for name in "abc":
        (pair.volume / name).write_text("new")
    with disk_full_after(1):
        assert all(pair.start_sync().problems)
    assert {each.read_text() for each in pair.receiver.copy.iterdir()} == {"old", "new"}
    return pair.receiver.folder / JOURNAL_FILE


def damaged_versions(content: bytes) -> Iterator[bytes]:
    for position in {*range(0, len(content), 7), len(content) - 32, len(content) - 1}:
        yield content[:position]
        yield content[:position] + bytes([content[position] ^ 1]) + content[position + 1 :]
    yield from (content + b"\0", bytes(len(content)), content * 2)


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(
    first=CHANGES,
    passes=st.lists(CHANGES, min_size=1, max_size=3),
    cuts=st.lists(st.integers(0, 40), min_size=1, max_size=3),
)
def test_a_journal_can_be_applied_in_part_and_then_again(first, passes, cuts):
    with tempfile.TemporaryDirectory() as folder, pair_in(Path(folder), command=None) as pair:
        apply_changes(pair.volume, first)
        pair.sync()
        for changes in passes:
            apply_changes(pair.volume, changes)
            pair.sync("precopy")
        (pair.volume / "last").write_text("last")
        with disk_full_after(cuts[0]):
            assert pair.start_sync().received.snapshot is None
        for cut in cuts[1:]:
            with disk_full_after(cut):
                assert pair.receiver.submit(jobs.InspectJob()).result().snapshot is None
        assert pair.receiver.inspect().sync == pair.syncs
        assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.slow
def test_a_damaged_journal_makes_the_copy_incomplete_until_the_next_sync(pair):
    journal = interrupt_second_sync(pair)
    old_snapshot = (pair.receiver.folder / SNAPSHOT_FILE).read_bytes()
    for content in damaged_versions(journal.read_bytes()):
        journal.write_bytes(content)
        (pair.receiver.folder / SNAPSHOT_FILE).write_bytes(old_snapshot)
        assert pair.receiver.inspect() is None
    assert pair.receiver.inspect() is None
    assert pair.sync().received.snapshot.sync == pair.syncs
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.slow
def test_a_damaged_snapshot_file_makes_the_copy_incomplete_until_the_next_sync(pair):
    (pair.volume / "file").write_text("content")
    pair.sync()
    path = pair.receiver.folder / SNAPSHOT_FILE
    for content in damaged_versions(path.read_bytes()):
        path.write_bytes(content)
        assert pair.receiver.inspect() is None
    assert pair.sync().sent.changed_bytes == 0
    assert pair.receiver.inspect().sync == pair.syncs


def test_uncommitted_changes_are_dropped(pair):
    (pair.volume / "file").write_text("old")
    pair.sync()
    before = tree(pair.volume)
    (pair.volume / "file").write_text("new")
    assert pair.sync("precopy").received.taken_at is None
    assert pair.receiver.inspect().sync == 1
    assert tree(pair.receiver.copy) == before
    assert not (pair.receiver.folder / PARTIAL_JOURNAL_FILE).exists()
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)


def test_the_first_copy_counts_only_after_its_commit(pair):
    (pair.volume / "file").write_text("content")
    pair.sync("precopy")
    assert pair.receiver.inspect() is None
    assert pair.sync("final").received.snapshot.sync == 2


def test_marking_finishes_a_journal_first(pair):
    """Otherwise it would later be applied to the volume that is moved into the folder."""
    journal = interrupt_second_sync(pair)
    pair.receiver.run(jobs.MarkJob(None))
    assert not journal.exists()
    assert tree(pair.receiver.copy) == tree(pair.volume)
    assert pair.receiver.inspect() is None
    pair.receiver.run(jobs.MarkJob(snapshot(7)))
    assert pair.receiver.inspect() == snapshot(7)


def test_a_deleted_copy_is_made_again(pair):
    interrupt_second_sync(pair)
    assert pair.receiver.run(jobs.DeleteJob()).snapshot is None
    assert not pair.receiver.folder.exists()
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.parametrize("reserve", ["RESERVED_BYTES", "RESERVED_INODES"])
def test_a_receiver_without_room_keeps_its_old_copy(pair, monkeypatch, reserve):
    (pair.volume / "file").write_text("old")
    pair.sync()
    before = tree(pair.volume)
    (pair.volume / "file").write_text("new")
    report_disk(monkeypatch, 1 << 30)
    monkeypatch.setattr(copy_store, reserve, 1 << 60)
    sync = pair.start_sync()
    assert "disk space" in sync.sent.problem
    assert sync.sent.is_remote
    assert (sync.received.snapshot.sync, tree(pair.receiver.copy)) == (1, before)


def test_small_files_count_with_a_whole_block_each(pair, monkeypatch):
    """If the disk filled up while the journal is applied, there would be no usable copy."""
    pair.sync()
    for number in range(100):
        (pair.volume / str(number)).write_text("x")
    report_disk(monkeypatch, copy_store.RESERVED_BYTES // 4096 + 50)
    sync = pair.start_sync()
    assert sync.sent.code == sync.received.code == "no-space"
    assert sync.sent.problem.startswith("not enough disk space")  # a 0.4.0 primary matches it


def report_disk(monkeypatch: pytest.MonkeyPatch, free_blocks: int) -> None:
    counts = (1 << 30, free_blocks, free_blocks, 1 << 20, 1 << 20, 1 << 20)
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((4096, 4096, *counts, 0, 255)))
