"""Reading a container's log across rotations."""

from pathlib import Path

import pytest

from node.containers.log_counter import LogFileCounter
from node.logs import log_file
from node.logs.log_file import RotatingLogReader
from node.logs.records import NANOS_PER_SECOND
from tests.support.logs import line, lines, texts


@pytest.fixture
def path(tmp_path):
    """The path that conmon writes to."""
    return tmp_path / "ctr.log"


def rotate(path, content: bytes) -> None:
    """Replace the file, as conmon does when it is full."""
    newer = path.with_name("ctr.log.tmp")
    newer.write_bytes(content)
    newer.replace(path)


def open_file_count() -> int:
    """Return how many files this process has open."""
    return len(list(Path("/proc/self/fd").iterdir()))


def read_all(log: RotatingLogReader) -> list[str]:
    return texts(b"".join(iter(log.read, b"")))


def test_reads_rotated_files_that_it_still_has_open(path):
    path.write_bytes(lines(range(3)))
    log = RotatingLogReader(path, LogFileCounter())
    rotate(path, lines(range(3, 6)))
    log.check_rotation()
    rotate(path, lines(range(6, 8)))
    log.check_rotation()
    log.check_rotation()
    assert read_all(log) == [str(number) for number in range(8)]
    assert not log.has_gap
    log.close()


def test_slow_reader_gets_a_gap_and_open_files_are_bounded(path):
    path.write_bytes(line(0, "0"))
    log = RotatingLogReader(path)
    before = open_file_count()
    for number in range(1, 99):
        rotate(path, line(number, str(number)))
        log.check_rotation()
    assert log.has_gap
    assert open_file_count() < before + log_file.OPEN_FILES_MAX
    assert read_all(log) == [str(number) for number in range(91, 99)]
    log.close()


def test_reads_a_log_that_is_created_later(path):
    log = RotatingLogReader(path)
    assert (read_all(log), log.cursor) == ([], "")
    path.write_bytes(line(1, "one"))
    log.check_rotation()
    assert read_all(log) == ["one"]
    log.close()


@pytest.mark.parametrize("has_rotated", [False, True])
def test_new_reader_resumes_from_a_cursor(path, has_rotated):
    path.write_bytes(lines(range(3)))
    log = RotatingLogReader(path)
    log.read(at_most=len(line(1, "1")) + 3)
    cursor = log.cursor
    log.close()
    if has_rotated:
        rotate(path, lines(range(3, 5)))
    again = RotatingLogReader(path)
    again.resume_from_cursor(cursor)
    assert again.has_gap is has_rotated
    assert read_all(again) == (["3", "4"] if has_rotated else ["1", "2"])
    again.close()


@pytest.fixture
def older(path):
    """Two rotated files next to the current one (`node.containers.log_rotation`)."""
    path.with_name("ctr.log.1").write_bytes(lines(range(3)))
    path.with_name("ctr.log.0").write_bytes(lines(range(3, 6)))
    path.write_bytes(lines(range(6, 8)))


@pytest.mark.usefixtures("older")
@pytest.mark.parametrize("count", [0, 1, 2, 3, 5, 6, 8, 99])
def test_last_lines_span_rotated_files(path, count):
    log = RotatingLogReader(path)
    log.skip_to_last(count)
    assert read_all(log) == [str(number) for number in range(max(0, 8 - count), 8)]
    log.close()


@pytest.mark.usefixtures("older")
@pytest.mark.parametrize("second", [0, 2, 3, 4, 7, 8])
def test_since_spans_rotated_files_and_combines_with_last_lines(path, second):
    log = RotatingLogReader(path)
    log.skip_to_last(5)
    log.skip_before(second * NANOS_PER_SECOND)
    assert read_all(log) == [str(number) for number in range(max(3, second), 8)]
    log.close()


@pytest.mark.usefixtures("older")
def test_stop_at_current_end_ignores_later_writes(path):
    log = RotatingLogReader(path)
    log.stop_at_current_end()
    with path.open("ab") as file:
        file.write(line(9, "9"))
    assert read_all(log) == [str(number) for number in range(8)]
    log.close()
