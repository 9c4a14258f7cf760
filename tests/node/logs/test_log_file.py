"""A log is read on from file to file, and nothing twice."""

from pathlib import Path

import pytest

from node.logs import log_file
from node.logs.log_file import RotatingLogReader
from node.logs.records import NANOS_PER_SECOND
from tests.support.logs import line, lines, texts


@pytest.fixture
def path(tmp_path):
    """Return where the monitor writes."""
    return tmp_path / "ctr.log"


def begin_anew(path, content: bytes) -> None:
    """Do as the monitor does when a file is full."""
    newer = path.with_name("ctr.log.tmp")
    newer.write_bytes(content)
    newer.replace(path)


def held() -> int:
    """Return how many files this process has open."""
    return len(list(Path("/proc/self/fd").iterdir()))


def everything(log: RotatingLogReader) -> list[str]:
    """Read all there is at this moment."""
    return texts(b"".join(iter(log.read, b"")))


def test_what_was_thrown_away_is_read_all_the_same(path):
    """Whoever follows had the file open."""
    path.write_bytes(lines(range(3)))
    log = RotatingLogReader(path)
    begin_anew(path, lines(range(3, 6)))
    log.check_rotation()
    begin_anew(path, lines(range(6, 8)))
    log.check_rotation()
    log.check_rotation()
    assert everything(log) == [str(number) for number in range(8)]
    assert not log.has_gap
    log.close()


def test_a_reader_that_is_far_too_slow_is_told_of_the_gap(path):
    """Files that nobody sees must not fill the disk."""
    path.write_bytes(line(0, "0"))
    log = RotatingLogReader(path)
    before = held()
    for number in range(1, 99):
        begin_anew(path, line(number, str(number)))
        log.check_rotation()
    assert log.has_gap
    assert held() < before + log_file.OPEN_FILES_MAX
    assert everything(log) == [str(number) for number in range(91, 99)]
    log.close()


def test_a_log_that_does_not_exist_yet_is_read_when_it_does(path):
    """A container that was just made."""
    log = RotatingLogReader(path)
    assert (everything(log), log.cursor) == ([], "")
    path.write_bytes(line(1, "one"))
    log.check_rotation()
    assert everything(log) == ["one"]
    log.close()


@pytest.mark.parametrize("is_full", [False, True])
def test_another_reader_goes_on_behind_the_mark(path, is_full):
    """The connection was lost, and the file may have been full since."""
    path.write_bytes(lines(range(3)))
    log = RotatingLogReader(path)
    log.read(at_most=len(line(1, "1")) + 3)
    mark = log.cursor
    log.close()
    if is_full:
        begin_anew(path, lines(range(3, 5)))
    again = RotatingLogReader(path)
    again.resume(mark)
    assert again.has_gap is is_full
    assert everything(again) == (["3", "4"] if is_full else ["1", "2"])
    again.close()


@pytest.fixture
def older(path):
    """Have two files kept before the present one (`node.containers.logs`)."""
    path.with_name("ctr.log.1").write_bytes(lines(range(3)))
    path.with_name("ctr.log.0").write_bytes(lines(range(3, 6)))
    path.write_bytes(lines(range(6, 8)))


@pytest.mark.usefixtures("older")
@pytest.mark.parametrize("count", [0, 1, 2, 3, 5, 6, 8, 99])
def test_the_last_lines_may_be_in_older_files(path, count):
    """The present one may have been begun a moment ago."""
    log = RotatingLogReader(path)
    log.skip_to_last(count)
    assert everything(log) == [str(number) for number in range(max(0, 8 - count), 8)]
    log.close()


@pytest.mark.usefixtures("older")
@pytest.mark.parametrize("second", [0, 2, 3, 4, 7, 8])
def test_lines_since_a_time_may_be_in_older_files(path, second):
    """Asked for together with a number of lines, both hold."""
    log = RotatingLogReader(path)
    log.skip_to_last(5)
    log.skip_before(second * NANOS_PER_SECOND)
    assert everything(log) == [str(number) for number in range(max(3, second), 8)]
    log.close()


@pytest.mark.usefixtures("older")
def test_a_reading_that_does_not_follow_comes_to_its_end(path):
    """A program that never stops would keep it for ever."""
    log = RotatingLogReader(path)
    log.stop_at_current_end()
    with path.open("ab") as file:
        file.write(line(9, "9"))
    assert everything(log) == [str(number) for number in range(8)]
    log.close()
