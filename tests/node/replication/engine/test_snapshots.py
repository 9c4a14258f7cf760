"""Volumes that change during a snapshot. tests/integration has the tests with a real freezer."""

import os
import shutil
import time
from types import SimpleNamespace

import pytest

from node.replication.engine import freezer, jobs, operations, reading, scanner, snapshots, transfer
from tests.support.replication import VOLUME, Pair, tree
from tests.support.restore_points import before_each_pause


def assert_fails_and_recovers(pair: Pair, monkeypatch: pytest.MonkeyPatch, reason: str) -> None:
    before = tree(pair.receiver.copy)
    (pair.volume / "file").write_text("changed")
    sync = pair.start_sync()
    assert reason in sync.sent.problem
    assert not sync.sent.is_remote
    assert sync.sent.has_pause_failed
    assert (sync.received.snapshot.sync, tree(pair.receiver.copy)) == (1, before)
    assert not list(pair.sender.notes.iterdir())
    monkeypatch.undo()
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)


def test_changes_up_to_the_pause_are_included(pair, monkeypatch):
    (pair.volume / "early").write_text("early")
    before_each_pause(monkeypatch, lambda: (pair.volume / "early").rename(pair.volume / "late"))
    assert pair.sync().sending.pauses == 1
    assert tree(pair.receiver.copy) == tree(pair.volume)


def count_reads(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a list that gets "read" for each chunk that is read, and "pause" for each pause."""
    steps, read_chunk = [], reading.read_chunk
    monkeypatch.setattr(reading, "read_chunk", lambda *e: steps.append("read") or read_chunk(*e))
    before_each_pause(monkeypatch, lambda: steps.append("pause"))
    monkeypatch.setattr(snapshots, "PAUSE_MAX_BYTES", 50_000)
    return steps


def test_a_large_file_that_has_just_changed_is_read_once_and_not_in_the_pause(pair, monkeypatch):
    pair.sync()
    steps = count_reads(monkeypatch)
    (pair.volume / "table").write_bytes(os.urandom(60_000))
    pair.sync()
    assert steps == ["read", "pause"]
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.usefixtures("short_settling")
@pytest.mark.parametrize(("changed", "reads"), [(1, 1), (60_000, 2)])
def test_a_file_that_never_settles_is_read_again_only_after_many_changes(
    pair, monkeypatch, changed, reads
):
    (table := pair.volume / "table").write_bytes(content := os.urandom(60_000))
    pair.sync()
    steps = count_reads(monkeypatch)
    monkeypatch.setattr(scanner, "_is_old", lambda _: False)
    table.write_bytes(bytes(each ^ 1 for each in content[:changed]) + content[changed:])
    pair.sync()
    assert steps == ["read"] * reads + ["pause", "read"]
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.parametrize(("files", "reads_in_pause"), [(4, 4), (5, 0)])
def test_many_small_files_that_change_during_a_pass_are_read_before_the_pause(
    pair, monkeypatch, files, reads_in_pause
):
    def write_files(prefix):
        for number in range(files):
            (pair.volume / f"{prefix}-{number}").write_text("content")

    def read_and_write(*arguments):
        if not steps:
            write_files("late")
        return read_chunk(*arguments)

    steps = count_reads(monkeypatch)
    read_chunk = reading.read_chunk
    monkeypatch.setattr(reading, "read_chunk", read_and_write)
    monkeypatch.setattr(scanner, "SETTLE_NS", 0)
    monkeypatch.setattr(snapshots, "REPEAT_PASS_FILES", 5)
    write_files("early")
    pair.sync()
    assert steps[steps.index("pause") :].count("read") == reads_in_pause
    assert tree(pair.receiver.copy) == tree(pair.volume)


def test_too_many_changes_in_the_pause_leave_the_old_copy(pair, monkeypatch):
    pair.sync()
    monkeypatch.setattr(snapshots, "PAUSE_MAX_BYTES", 50_000)
    before_each_pause(monkeypatch, lambda: (pair.volume / "big").write_bytes(os.urandom(60_000)))
    assert_fails_and_recovers(pair, monkeypatch, snapshots.TOO_FAST)


def test_a_pause_that_takes_too_long_leaves_the_old_copy(pair, monkeypatch):
    pair.sync()
    before_each_pause(monkeypatch, lambda: monkeypatch.setattr(freezer, "MAX_PAUSE", 0.0))
    assert_fails_and_recovers(pair, monkeypatch, snapshots.TOO_FAST)


def slow_down(monkeypatch: pytest.MonkeyPatch, module: object, name: str, calls: int = 99) -> None:
    """Let the first calls of a function outlast a pause on the scanner's clock."""
    function = getattr(module, name)
    made = []
    clock = SimpleNamespace(**vars(time))
    clock.monotonic = lambda: min(len(made), calls) * freezer.MAX_PAUSE
    monkeypatch.setattr(module, name, lambda *e: made.append(name) or function(*e))
    monkeypatch.setattr(scanner, "time", clock)
    monkeypatch.setattr(scanner, "_is_old", lambda _: False)


@pytest.mark.parametrize("slow", ["read_chunk", "list_folder"])
def test_a_hopeless_pause_is_not_begun(pair, monkeypatch, slow):
    pair.sync()
    steps = count_reads(monkeypatch)
    slow_down(monkeypatch, reading, slow)
    assert_fails_and_recovers(pair, monkeypatch, snapshots.TOO_LARGE)
    assert "pause" not in steps


@pytest.mark.parametrize(
    "slow", [(reading, "read_chunk", 1), (operations, "encode_batch")], ids=["cold cache", "link"]
)
def test_a_delay_that_the_pause_would_not_have_does_not_prevent_it(pair, monkeypatch, slow):
    (pair.volume / "file").write_bytes(os.urandom(snapshots.BATCH_BYTES))
    slow_down(monkeypatch, *slow)
    assert pair.sync().sending.pauses == 1


def test_a_writer_that_is_not_paused_leaves_the_old_copy(pair, monkeypatch):
    """Such as a container that has started since the sync began."""
    pair.sync()
    read_chunk = reading.read_chunk

    def read_and_write(*arguments: int) -> bytes:
        data = read_chunk(*arguments)
        (pair.volume / "file").write_bytes(os.urandom(7))
        return data

    monkeypatch.setattr(reading, "read_chunk", read_and_write)
    assert_fails_and_recovers(pair, monkeypatch, "another process")


@pytest.mark.parametrize("cause", ["move", "age"])
def test_verification_repairs_a_damaged_copy(pair, monkeypatch, cause):
    for name in ("removed", "changed"):
        (pair.volume / name).write_text("content")
    monkeypatch.setattr(reading, "fingerprint", lambda _: 0)  # a failing disk changes no times
    pair.sync()
    (pair.receiver.copy / "removed").unlink()
    (pair.receiver.copy / "changed").write_text("CONTENT")
    pair.verify = cause == "move"
    if cause == "age":
        monkeypatch.setattr(transfer, "VERIFY_INTERVAL", 0.0)
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.parametrize("deleted", ["folder", "..", "../.."])
def test_next_sync_repairs_a_copy_that_another_program_has_changed(pair, monkeypatch, deleted):
    monkeypatch.setattr(scanner, "SETTLE_NS", 0)
    (pair.volume / "folder").mkdir()
    (pair.volume / "folder" / "file").write_text("content")
    pair.sync()
    shutil.rmtree((pair.receiver.copy / deleted).resolve())
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)
    assert pair.receiver.inspect()


@pytest.mark.parametrize("syncs", [1, 2], ids=["first-copy", "journal"])
@pytest.mark.parametrize(
    "damage", [os.unlink, lambda path: os.truncate(path, 1), lambda path: os.utime(path, (1, 1))]
)
def test_a_changed_copy_counts_as_damaged_until_the_next_sync(pair, syncs, damage):
    for number in range(syncs):
        (pair.volume / "file").write_text(f"content {number}")
        pair.sync()
    assert not pair.receiver.inspect().is_damaged
    damage(pair.receiver.copy / "file")
    assert pair.receiver.inspect().is_damaged
    pair.sync()
    assert not pair.receiver.inspect().is_damaged
    assert tree(pair.receiver.copy) == tree(pair.volume)


def test_a_copy_without_one_of_its_volumes_is_incomplete(pair):
    pair.sync()
    pair.receiver.copy.rmdir()
    assert pair.receiver.inspect() is None


def test_a_backup_is_an_identical_tree(pair):
    (pair.volume / "folder").mkdir()
    (pair.volume / "folder" / "file").write_text("content")
    (pair.volume / "folder" / "file").chmod(0o6755)
    (pair.volume / "link").symlink_to("/missing")
    job, name = jobs.BackupJob(volumes={VOLUME: str(pair.volume)}, writers=()), "backups/one"
    assert not pair.sender.submit(job, name=name).result().problem
    assert tree(pair.sender.store / name / jobs.DATA_FOLDER / VOLUME) == tree(pair.volume)
    pair.sender.restart()
    pair.sender.inspect()
    assert not (pair.sender.store / name).exists()


def test_a_rename_can_be_repeated(pair, tmp_path):
    (pair.volume / "file").write_text("content")
    (target := tmp_path / "target").mkdir()
    for _ in range(2):
        pair.sender.run(jobs.RenameJob(str(pair.volume), str(target)))
        assert (target / "file").read_text() == "content"
    pair.volume.mkdir()
    assert pair.sender.submit(jobs.RenameJob(str(pair.volume), str(target))).result().problem
