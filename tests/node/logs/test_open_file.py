"""Seeking and reading in one log file."""

import os

import pytest

from node.logs.open_file import READ_SIZE, OpenLogFile
from node.logs.records import NANOS_PER_SECOND
from tests.support.logs import line, lines, texts


@pytest.fixture
def opened(tmp_path):
    """Return a function that writes a file and opens it."""
    descriptors = []

    def make(content: bytes) -> OpenLogFile:
        path = tmp_path / "log"
        path.write_bytes(content)
        descriptors.append(os.open(path, os.O_RDONLY))
        return OpenLogFile(descriptors[-1])

    yield make
    for number in descriptors:
        os.close(number)


def read_all(file: OpenLogFile) -> bytes:
    """Read to the end."""
    return b"".join(iter(lambda: file.read(READ_SIZE), b""))


@pytest.mark.parametrize("count", [0, 1, 7, 5_000, 9_999])
def test_seeks_to_the_last_lines_of_a_large_file(opened, count):
    file = opened(lines(range(10_000)))
    assert file.skip_to_last(count) == (True, count)
    assert texts(read_all(file)) == [str(n) for n in range(10_000 - count, 10_000)]


def test_reports_fewer_lines_than_requested(opened):
    file = opened(lines(range(10)))
    assert file.skip_to_last(11) == (False, 10)
    assert len(texts(read_all(file))) == 10


@pytest.mark.parametrize("second", [0, 1, 4_321, 9_999])
def test_seeks_to_a_time_in_a_large_file(opened, second):
    file = opened(lines(range(10_000)))
    assert not file.skip_before(second * NANOS_PER_SECOND)
    assert texts(read_all(file))[0] == str(second)


def test_reports_that_all_lines_are_older(opened):
    file = opened(lines(range(10)))
    assert file.skip_before(11 * NANOS_PER_SECOND)
    assert read_all(file) == b""


def test_holds_back_an_incomplete_line(opened, tmp_path):
    file = opened(line(1, "one") + line(2, "two")[:-2])
    assert texts(file.read(READ_SIZE)) == ["one"]
    with (tmp_path / "log").open("ab") as log:
        log.write(b"o\n")
    assert texts(file.read(READ_SIZE)) == ["two"]


def test_skips_zeros_left_by_a_power_cut(opened):
    file = opened(line(1, "one") + bytes(300_000) + b"\n" + line(2, "two"))
    assert file.skip_to_last(1)[1] == 1
    assert texts(read_all(file)) == ["two"]
    file.offset = 0
    assert texts(read_all(file)) == ["one", "two"]
    assert not OpenLogFile(file.fd).skip_before(2 * NANOS_PER_SECOND)


def test_cursor_is_valid_only_for_its_own_file(opened):
    file = opened(line(1, "one") + line(2, "two"))
    file.read(len(line(1, "one")) + 5)
    cursor = file.mark
    assert texts(read_all(file)) == ["two"]
    assert file.resume(cursor)
    assert texts(read_all(file)) == ["two"]
    other = opened(line(5, "five"))
    assert not any(map(other.resume, (cursor, "", "x", "x y", cursor[:-1] + "-1")))
