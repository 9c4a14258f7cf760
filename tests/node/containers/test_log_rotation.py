"""Logs are kept for as long as their container is there."""

import pytest

from node.containers.log_config import LogLocations
from node.containers.log_rotation import LogRotator


@pytest.fixture
def disk(tmp_path):
    """Return the folder of logs on disk."""
    return tmp_path / "disk"


@pytest.fixture
def logs(tmp_path, disk):
    """Return both folders."""
    return LogRotator(LogLocations(str(disk), str(tmp_path / "memory")))


def begin_anew(path, text):
    """Do as the monitor does when a file is full."""
    path.with_name("new").write_text(text)
    path.with_name("new").replace(path)


def test_a_log_goes_with_its_container(tmp_path, disk, logs):
    """Podman forgets it; the disk would fill with every new version."""
    logs.prune(["one", "two"])
    for folder in (disk, tmp_path / "memory"):
        for name in ("one.9.log", "one.9.log.0", "one.9.log.1", "two.9.log"):
            (folder / name).write_text("x")
    logs.prune(["two"])
    assert [each.name for each in disk.iterdir()] == ["two.9.log"]
    assert [each.name for each in (tmp_path / "memory").iterdir()] == ["two.9.log"]


def test_a_container_made_while_others_were_listed_keeps_its_log(disk, logs):
    """The list is older than the container."""
    logs.prune([])
    (disk / "new.9.log").write_text("x")
    logs.prune([])
    assert (disk / "new.9.log").exists()


def test_what_an_earlier_daemon_left_goes_at_the_first_look(disk, logs):
    """Somebody removed the container while no daemon ran."""
    disk.mkdir()
    (disk / "old.9.log").write_text("x")
    logs.prune([])
    assert not (disk / "old.9.log").exists()


def test_the_file_before_is_kept_when_a_log_is_full(disk, logs):
    """And none before that: a log has an end."""
    logs.prune(["web"])
    log = disk / "web.9.log"
    log.write_text("one")
    for text in ("two", "three", "four"):
        logs.rotate()
        logs.rotate()
        begin_anew(log, text)
    logs.rotate()
    assert {each.name: each.read_text() for each in disk.iterdir()} == {
        "web.9.log.1": "three",
        "web.9.log.0": "four",
        "web.9.log": "four",
    }


def test_a_program_that_ends_again_and_again_fills_no_disk(disk, logs):
    """Each run of the monitor writes on where the one before stopped."""
    logs.prune(["web"])
    log = disk / "web.9.log"
    for turn in range(9):
        with log.open("a") as file:
            file.write(f"run {turn}\n")
        logs.rotate()
        assert sum(each.stat().st_size for each in disk.iterdir()) <= 3 * 9
    assert "run 8" in "".join(each.read_text() for each in disk.iterdir())


def test_a_folder_that_cannot_be_made_hinders_no_look(tmp_path):
    """The start of a container says what is wrong."""
    (tmp_path / "file").write_text("")
    folders = LogLocations(str(tmp_path / "file/a"), str(tmp_path / "file/b"))
    LogRotator(folders).prune(["one"])
