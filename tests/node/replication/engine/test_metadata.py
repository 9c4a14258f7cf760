"""Extended attributes, ACLs and hard links reach the volume that a copy becomes."""

import errno
import os
from contextlib import closing

import pytest

from node.replication.engine import jobs
from tests.support import replication
from tests.support.file_metadata import CAPABILITY, add_metadata, metadata
from tests.support.release_commits import RELEASE_0_6
from tests.support.replication import EXPORT_NAME, VOLUME, Engine, Pair, tree


def promote(pair, target):
    pair.receiver.run(jobs.MarkJob(None))
    pair.receiver.run(jobs.RenameJob(str(pair.receiver.copy), str(target)))
    return target


def assert_same(actual, expected):
    assert (metadata(actual), tree(actual)) == (metadata(expected), tree(expected))


def move_problem(pair):
    """Return why the first copy of a move fails, or ""."""
    pair.verify = pair.is_exact = True
    return pair.start_sync("precopy").sent.problem


def test_promoted_copy_has_the_attributes_and_links(pair, tmp_path):
    add_metadata(pair.volume)
    pair.sync()
    assert pair.sync().sending.pauses == 0
    assert_same(promote(pair, tmp_path / "promoted"), pair.volume)


def test_later_syncs_follow_changed_attributes_and_links(pair, tmp_path):
    add_metadata(pair.volume)
    pair.sync()
    os.removexattr(pair.volume / "a", "user.owner")
    (pair.volume / "a").write_text("through one name")
    (pair.volume / "b").unlink()
    (pair.volume / "b").write_text("through one name")
    (pair.volume / "new").hardlink_to(pair.volume / "plain")
    (pair.volume / "plain-2").touch()
    (pair.volume / "plain-2").rename(pair.volume / "shared" / "without-acl")
    pair.sync()
    assert_same(promote(pair, tmp_path / "promoted"), pair.volume)


def test_restore_point_has_the_earlier_attributes_and_links(pair):
    add_metadata(pair.volume)
    before = metadata(pair.volume)
    pair.sync()
    os.setxattr(pair.volume / "a", "user.owner", b"ben")
    os.removexattr(pair.volume / "shared", "system.posix_acl_default")
    (pair.volume / "b").unlink()
    (pair.volume / "new").hardlink_to(pair.volume / "plain")
    pair.note_boot()
    pair.sync()
    assert metadata(pair.receiver.export(pair.receiver.points()[0].id)) == before


def test_snapshot_for_a_backup_has_the_attributes_and_links(pair):
    add_metadata(pair.volume)
    job = jobs.BackupJob(volumes={VOLUME: str(pair.volume)}, writers=())
    assert not pair.sender.run(job, EXPORT_NAME).omitted
    assert_same(pair.sender.store / EXPORT_NAME / jobs.DATA_FOLDER / VOLUME, pair.volume)


def test_move_of_attributes_and_links_succeeds(pair, tmp_path):
    add_metadata(pair.volume)
    assert not move_problem(pair)
    pair.sync("final")
    assert_same(promote(pair, tmp_path / "promoted"), pair.volume)


@pytest.mark.parametrize(
    "change",
    [
        lambda path: path.chmod(0o4755),
        lambda path: os.setxattr(path, "security.capability", CAPABILITY),
        lambda path: (path.unlink(), os.mknod(path, 0o20600, os.makedev(1, 3))),
    ],
    ids=["setuid", "capability", "device"],
)
def test_move_fails_for_what_a_sync_omits(pair, change):
    (pair.volume / "program").write_text("#!/bin/sh")
    change(pair.volume / "program")
    assert pair.sync().sent.omitted
    assert not any(os.listxattr(each) for each in pair.receiver.copy.iterdir())
    assert "data/program" in move_problem(pair)


def test_move_fails_if_the_targets_file_system_refuses_an_attribute(pair, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))

    (pair.volume / "a").touch()
    os.setxattr(pair.volume / "a", "user.owner", b"anna")
    monkeypatch.setattr(os, "setxattr", refuse)
    pair.sync()
    assert "data/a" in move_problem(pair)


@pytest.fixture
def old_engine(tmp_path):
    command = replication.command_of_commit(RELEASE_0_6, tmp_path / "old")
    return lambda store: closing(Engine(store, tmp_path / "run-old", command))


@pytest.mark.slow
def test_previous_release_gets_syncs_and_ordinary_moves_only(pair, old_engine):
    with old_engine(pair.receiver.store) as receiver:
        mixed = Pair(pair.volume, pair.sender, receiver)
        assert not move_problem(mixed)
        add_metadata(pair.volume)
        assert "'data" in move_problem(mixed)
        mixed.is_exact = False
        assert mixed.sync().sent.omitted
        assert tree(receiver.copy) == tree(pair.volume)


@pytest.mark.slow
def test_previous_release_reads_the_restore_points(pair, old_engine):
    add_metadata(pair.volume)
    before = tree(pair.volume)
    pair.sync()
    (pair.volume / "a").write_text("migrated")
    pair.note_boot()
    pair.sync()
    with old_engine(pair.receiver.store) as engine:
        assert tree(engine.export(engine.points()[0].id)) == before
