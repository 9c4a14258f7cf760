"""A log file that conmon deleted unread is marked, and an ordinary rotation is not."""

import errno
import time
from pathlib import Path

import pytest

from edge.util import inotify
from node.containers.log_config import LogLocations
from node.containers.log_rotation import LogRotator
from node.logs.log_file import RotatingLogReader
from tests.support.logs import line, texts


class Conmon:
    """Writes a log as conmon does. All lines have one timestamp, as those of one read have."""

    def __init__(self, folder):
        self.path = folder / "web.100000.log"
        self.now = time.time()
        self.restart_daemon()
        self.rotator.start_counting()
        self.path.write_bytes(line(self.now, "first"))

    def restart_daemon(self):
        folder = self.path.parent
        self.rotator = LogRotator(LogLocations(str(folder), str(folder / "memory")))

    def rotate(self, *first_lines):
        for text in first_lines:
            self.path.with_name("new").write_bytes(line(self.now, text))
            self.path.with_name("new").replace(self.path)

    def open(self):
        return RotatingLogReader(self.path, self.rotator.counter)


@pytest.fixture
def conmon(tmp_path):
    return Conmon(tmp_path)


def read_with_marks(log):
    result = []
    while content := log.read():
        result += ["GAP"] * log.has_gap + [each for each in texts(content) if each != "burst"]
        log.has_gap = False
    log.close()
    return result


def test_follower_marks_only_the_file_that_it_missed(conmon):
    log = conmon.open()
    conmon.rotate("second")
    log.check_rotation()
    conmon.rotate("lost", "fourth")
    log.check_rotation()
    assert read_with_marks(log) == ["first", "second", "GAP", "fourth"]


@pytest.mark.parametrize("is_renamed", [False, True])
@pytest.mark.parametrize("lost", [0, 1])
def test_later_reader_marks_a_file_that_the_daemon_missed(conmon, is_renamed, lost):
    conmon.rotator.rotate()
    conmon.rotate(*["lost"] * lost, "last")
    if is_renamed:
        conmon.rotator.rotate()
        conmon.restart_daemon()
    assert read_with_marks(conmon.open()) == ["first", *["GAP"] * lost, "last"]


@pytest.mark.parametrize("lost", [0, 1])
def test_reader_from_the_start_marks_the_lost_first_file(conmon, lost):
    conmon.rotate(*["second"] * lost)
    log = conmon.open()
    log.skip_before(0)
    assert read_with_marks(log) == (["GAP", "second"] if lost else ["first"])


def test_new_container_with_the_name_of_a_deleted_one_has_no_gap(conmon):
    conmon.rotate("second", "third")
    conmon.path.unlink()
    conmon.path.write_bytes(line(conmon.now, "new"))
    log = conmon.open()
    log.skip_before(0)
    assert read_with_marks(log) == ["new"]


@pytest.mark.parametrize("is_linked", [False, True])
def test_restart_after_the_daemon_renamed_an_oversized_log_is_no_gap(conmon, is_linked):
    with conmon.path.open("ab") as file:
        file.writelines(line(second, "burst") for second in range(3000))
    conmon.rotator.rotate()
    conmon.rotator.rotate()
    conmon.path.write_bytes(line(conmon.now, "restarted"))
    if is_linked:
        conmon.rotator.rotate()
    assert read_with_marks(conmon.open()) == ["first", "restarted"]


def test_rotation_while_the_daemon_was_down_is_marked(conmon):
    conmon.rotator.rotate()
    conmon.rotate("lost", "last")
    conmon.restart_daemon()
    assert read_with_marks(conmon.open()) == ["first", "GAP", "last"]


def test_without_inotify_each_rotation_is_marked(conmon, monkeypatch):
    def fail():
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(inotify, "open_queue", fail)
    conmon.restart_daemon()
    log = conmon.open()
    conmon.rotate("lost", "last")
    log.check_rotation()
    assert read_with_marks(log) == ["first", "GAP", "last"]


@pytest.mark.slow
def test_rotation_after_an_overflow_of_the_event_queue_is_marked(conmon):
    log = conmon.open()
    conmon.rotate("lost")
    other = conmon.path.with_name("other")
    for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) // 2):
        other.touch()
        other.unlink()
    conmon.rotate("last")
    log.check_rotation()
    assert read_with_marks(log) == ["first", "GAP", "last"]
