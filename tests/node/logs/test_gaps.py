"""A log file that conmon deleted unread is marked, and an ordinary rotation is not."""

import time

import pytest

from node.containers.log_config import LogLocations
from node.containers.log_rotation import LogRotator
from node.logs.log_file import RotatingLogReader
from tests.support.logs import line, texts

PAUSE = 0.05  # seconds; more than a tick of the kernel's clock


class Conmon:
    """Writes a log as conmon does."""

    def __init__(self, folder):
        self.path = folder / "web.100000.log"
        self.rotator = LogRotator(LogLocations(str(folder), str(folder / "memory")))
        self.path.write_bytes(line(time.time(), "first"))

    def rotate(self, text, last_lines=0):
        """Read once from the container: some lines still fit, and ``text`` starts a new file."""
        now = time.time()
        with self.path.open("ab") as file:
            file.write(line(now, "burst") * last_lines)
        self.path.with_name("new").write_bytes(line(now, text))
        self.path.with_name("new").replace(self.path)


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


@pytest.mark.parametrize(("last_lines", "pause"), [(0, PAUSE), (500, 0)], ids=["slow", "burst"])
def test_follower_marks_only_the_file_that_it_missed(conmon, last_lines, pause):
    log = RotatingLogReader(conmon.path)
    time.sleep(pause)
    conmon.rotate("second", last_lines)
    log.check_rotation()
    conmon.rotate("lost", last_lines)
    time.sleep(pause)
    conmon.rotate("fourth", last_lines)
    log.check_rotation()
    assert read_with_marks(log) == ["first", "second", "GAP", "fourth"]


@pytest.mark.parametrize("is_renamed", [False, True])
@pytest.mark.parametrize("lost", [0, 1])
def test_later_reader_marks_a_file_that_the_daemon_missed(conmon, is_renamed, lost):
    conmon.rotator.rotate()
    for text in ["lost"] * lost + ["last"]:
        time.sleep(PAUSE)
        conmon.rotate(text)
    if is_renamed:
        conmon.rotator.rotate()
    assert read_with_marks(RotatingLogReader(conmon.path)) == ["first", *["GAP"] * lost, "last"]


def test_restart_after_the_daemon_renamed_an_oversized_log_is_no_gap(conmon):
    with conmon.path.open("ab") as file:
        file.writelines(line(second, "burst") for second in range(3000))
    conmon.rotator.rotate()
    time.sleep(PAUSE)
    conmon.path.write_bytes(line(time.time(), "restarted"))
    assert read_with_marks(RotatingLogReader(conmon.path)) == ["first", "restarted"]
