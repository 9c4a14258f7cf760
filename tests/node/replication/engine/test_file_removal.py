"""A pattern deletes only what it matches, and only inside the volume."""

import os

import pytest

from node.replication.engine import file_removal
from node.replication.engine.jobs import RemoveFilesJob

FILES = {"outside/a.mp4", "v/.keep", "v/a.mp4", "v/clips/a.mp4", "v/clips/b.txt"}


@pytest.mark.parametrize("is_dry_run", [False, True])
@pytest.mark.parametrize(
    ("pattern", "matches", "removed"),
    [
        ("*/*.mp4", ("clips/a.mp4",), {"v/clips/a.mp4"}),
        ("*", ("a.mp4", "clips/", "link"), {"v/a.mp4", "v/clips/a.mp4", "v/clips/b.txt"}),
        (".*", (".keep",), {"v/.keep"}),
        ("link/a.mp4", (), set()),
        ("../outside", (), set()),
        ("", (), set()),
    ],
)
def test_only_matches_are_deleted(tmp_path, monkeypatch, *, pattern, matches, removed, is_dry_run):
    monkeypatch.setattr(os, "sync", lambda: None)  # it would wait for all of the machine's disks
    for name in FILES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "v/link").symlink_to(tmp_path / "outside")
    job = RemoveFilesJob(folder=str(tmp_path / "v"), pattern=pattern, is_dry_run=is_dry_run)
    assert file_removal.remove_files(job).matches == matches
    assert {e for e in FILES if not (tmp_path / e).exists()} == (set() if is_dry_run else removed)
