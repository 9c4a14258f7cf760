"""What the engine does only for a primary's own copy, and for restored backups."""

import os
import shutil
import socket

import pytest

from edge.util.units import MIB
from node.replication.engine import copy_store, jobs
from tests.support.replication import EXPORT_NAME, VOLUME, tree


def test_a_copy_that_is_only_for_backups_takes_no_points(pair):
    pair.receive_options = {"takes_points": False, "sources": {VOLUME: str(pair.volume)}}
    for text in ("old", "new"):
        (pair.volume / "rows").write_text(text)
        pair.note_update()
        assert pair.start_sync(ends=socket.socketpair()).problems == ("", "")
    assert tree(pair.receiver.copy) == tree(pair.volume)
    assert not pair.receiver.points()


def test_excluded_paths_leave_the_copy_and_return_to_it(pair):
    (pair.volume / "cache/deep").mkdir(parents=True)
    for name in ("cache/deep/a", "cached", "a.log", ".hidden.log", "rows"):
        (pair.volume / name).write_text(name)
    pair.sync()
    pair.exclude = (f"{VOLUME}/cache", f"{VOLUME}/*.log", "other/rows")
    pair.sync()
    assert {each.name for each in pair.receiver.copy.rglob("*")} == {
        "cached",
        ".hidden.log",
        "rows",
    }
    pair.exclude = ()
    pair.sync()
    assert tree(pair.receiver.copy) == tree(pair.volume)


def test_excluded_paths_need_no_room_for_a_first_copy(pair, monkeypatch):
    def require_space(_folder, growth):
        if growth.size >= MIB:
            raise copy_store.NoSpaceError("full")

    monkeypatch.setattr(copy_store, "require_space", require_space)
    (pair.volume / "clips").mkdir()
    (pair.volume / "clips/1.mp4").write_bytes(os.urandom(MIB))
    pair.receive_options = {"sources": {VOLUME: str(pair.volume)}}
    assert all(pair.start_sync().problems)
    pair.exclude = pair.receive_options["exclude"] = (f"{VOLUME}/clips",)
    pair.sync()


@pytest.mark.parametrize("damage", ["", "missing", "short", "undescribed", "link", "journal"])
def test_only_a_complete_restore_is_accepted(pair, damage):
    (pair.volume / "rows").write_text("rows")
    pair.sync()
    staged = shutil.copytree(pair.receiver.folder, pair.receiver.store / EXPORT_NAME)
    data = staged / jobs.DATA_FOLDER
    match damage:
        case "missing":
            (data / VOLUME / "rows").unlink()
        case "short":
            (data / VOLUME / "rows").write_text("r")
        case "undescribed":
            (staged / "snapshot.json").unlink()
        case "link":
            data.symlink_to(data.rename(staged / "elsewhere"))
        case "journal":
            (staged / "journal").touch()
    result = pair.receiver.submit(jobs.SealJob(), name=EXPORT_NAME).result()
    assert bool(result.problem) == bool(damage)
