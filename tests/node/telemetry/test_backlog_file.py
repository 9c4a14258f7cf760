"""The backlog on disk."""

import pytest

from edge.errors import StoreError
from node.telemetry import backlog_file
from tests.support.metric_samples import entry

ENTRIES = (entry(1), entry(2, workload="web/a"))


def test_appended_entries_are_loaded_after_a_restart(tmp_path):
    path = tmp_path / backlog_file.BACKLOG_FILE
    assert backlog_file.load(path) == ()
    for each in ENTRIES:
        backlog_file.append(path, [each])
    assert backlog_file.load(path) == ENTRIES


def test_skips_only_the_torn_line(tmp_path):
    path = tmp_path / backlog_file.BACKLOG_FILE
    path.write_bytes(ENTRIES[0].encoded + b"\n" + ENTRIES[0].encoded[:9])
    backlog_file.append(path, ENTRIES[1:])
    assert backlog_file.load(path) == ENTRIES


def test_empty_backlog_removes_the_file(tmp_path):
    path = tmp_path / backlog_file.BACKLOG_FILE
    backlog_file.replace(path, ENTRIES)
    assert backlog_file.load(path) == ENTRIES
    backlog_file.replace(path, ())
    assert not path.exists()


def test_failed_append_raises_store_error(tmp_path):
    with pytest.raises(StoreError, match="cannot write"):
        backlog_file.append(tmp_path / "none" / backlog_file.BACKLOG_FILE, ENTRIES)


def test_ignores_an_oversized_file(tmp_path):
    path = tmp_path / backlog_file.BACKLOG_FILE
    path.write_bytes(b" " * (backlog_file.BACKLOG_FILE_MAX_BYTES + 1))
    assert backlog_file.load(path) == ()
