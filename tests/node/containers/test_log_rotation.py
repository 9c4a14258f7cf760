"""Rotation and removal of container logs."""

import pytest

from node.containers.log_config import LogLocations
from node.containers.log_rotation import LogRotator


@pytest.fixture
def disk(tmp_path):
    return tmp_path / "disk"


@pytest.fixture
def logs(tmp_path, disk):
    return LogRotator(LogLocations(str(disk), str(tmp_path / "memory")))


def start_new_file(path, text):
    """Replace the log as conmon does when it is full."""
    path.with_name("new").write_text(text)
    path.with_name("new").replace(path)


def test_prune_removes_the_logs_of_deleted_containers(tmp_path, disk, logs):
    logs.prune(["one", "two"])
    for folder in (disk, tmp_path / "memory"):
        for name in ("one.9.log", "one.9.log.0", "one.9.log.1", "two.9.log"):
            (folder / name).write_text("x")
    logs.prune(["two"])
    assert [each.name for each in disk.iterdir()] == ["two.9.log"]
    assert [each.name for each in (tmp_path / "memory").iterdir()] == ["two.9.log"]


def test_container_created_after_the_listing_keeps_its_log(disk, logs):
    logs.prune([])
    (disk / "new.9.log").write_text("x")
    logs.prune([])
    assert (disk / "new.9.log").exists()


def test_first_prune_removes_logs_left_by_an_earlier_daemon(disk, logs):
    disk.mkdir()
    (disk / "old.9.log").write_text("x")
    logs.prune([])
    assert not (disk / "old.9.log").exists()


def test_rotation_keeps_one_previous_file(disk, logs):
    logs.prune(["web"])
    log = disk / "web.9.log"
    log.write_text("one")
    for text in ("two", "three", "four"):
        logs.rotate()
        logs.rotate()
        start_new_file(log, text)
    logs.rotate()
    assert {each.name: each.read_text() for each in disk.iterdir()} == {
        "web.9.log.1": "three",
        "web.9.log.0": "four",
        "web.9.log": "four",
    }


def test_crash_loop_log_is_bounded(disk, logs):
    """Each new conmon appends to the same file."""
    logs.prune(["web"])
    log = disk / "web.9.log"
    for number in range(9):
        with log.open("a") as file:
            file.write(f"run {number}\n")
        logs.rotate()
        assert sum(each.stat().st_size for each in disk.iterdir()) <= 3 * 9
    assert "run 8" in "".join(each.read_text() for each in disk.iterdir())


def test_prune_tolerates_a_folder_that_cannot_be_created(tmp_path):
    """Starting a container reports that error."""
    (tmp_path / "file").write_text("")
    folders = LogLocations(str(tmp_path / "file/a"), str(tmp_path / "file/b"))
    LogRotator(folders).prune(["one"])
