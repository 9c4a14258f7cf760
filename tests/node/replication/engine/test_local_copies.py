"""What the engine does only for a primary's own copy, and for restored backups."""

import shutil
import socket

import pytest

from node.replication.engine import jobs
from tests.support.replication import EXPORT_NAME, VOLUME, tree


def test_a_copy_that_is_only_for_backups_takes_no_points(pair):
    pair.receive_options = {"takes_points": False, "sources": (str(pair.volume),)}
    for text in ("old", "new"):
        (pair.volume / "rows").write_text(text)
        pair.note_update()
        assert pair.start_sync(ends=socket.socketpair()).problems == ("", "")
    assert tree(pair.receiver.copy) == tree(pair.volume)
    assert not pair.receiver.points()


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
