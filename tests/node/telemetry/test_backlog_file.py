"""The backlog on disk."""

import pytest

from edge.errors import StoreError
from node.telemetry import backlog_file
from tests.node.telemetry.test_backlog import entry

ENTRIES = (entry(1), entry(2, workload="web/a"))


def test_what_was_kept_is_there_after_a_restart(tmp_path):
    """Lines are added one by one."""
    path = tmp_path / backlog_file.FILE
    assert backlog_file.load(path) == ()
    for each in ENTRIES:
        backlog_file.append(path, [each])
    assert backlog_file.load(path) == ENTRIES


def test_a_torn_line_costs_itself_alone(tmp_path):
    """A power cut, in the middle of writing."""
    path = tmp_path / backlog_file.FILE
    path.write_bytes(ENTRIES[0].encoded + b"\n" + ENTRIES[0].encoded[:9])
    backlog_file.append(path, ENTRIES[1:])
    assert backlog_file.load(path) == ENTRIES


def test_what_was_sent_leaves_no_file(tmp_path):
    """Most devices never have one."""
    path = tmp_path / backlog_file.FILE
    backlog_file.replace(path, ENTRIES)
    assert backlog_file.load(path) == ENTRIES
    backlog_file.replace(path, ())
    assert not path.exists()


def test_a_disk_that_refuses_says_so(tmp_path):
    """The loop goes on with what memory has."""
    with pytest.raises(StoreError, match="cannot write"):
        backlog_file.append(tmp_path / "none" / backlog_file.FILE, ENTRIES)


def test_an_oversized_file_is_not_read(tmp_path):
    """Nobody of ours wrote it."""
    path = tmp_path / backlog_file.FILE
    path.write_bytes(b" " * (backlog_file.FILE_MAX + 1))
    assert backlog_file.load(path) == ()
