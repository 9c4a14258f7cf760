"""After any changes to a volume, a sync gives an identical copy."""

import mmap
import os
import shutil
import socket
import stat
import tempfile
import time
from contextlib import chdir, suppress
from pathlib import Path
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from edge.util.units import MIB
from node.replication.engine import jobs, scanner
from node.replication.engine.operations import BLOCK_BYTES, MAX_DEPTH
from tests.support.file_changes import CHANGES, apply_changes
from tests.support.labs import wait
from tests.support.replication import Pair, change_times, pair_in, snapshot, tree

pytestmark = pytest.mark.usefixtures("short_settling")
STEPS = st.sampled_from(("snapshot", "snapshot", "final", "precopy", "settle", "restart"))


def settle() -> None:
    """Wait until the scanner trusts the times of all files."""
    settled_at = time.time_ns() + scanner.SETTLE_NS
    wait(lambda: time.time_ns() > settled_at, "old file times", every=0.005)


def assert_identical(pair: Pair) -> None:
    assert tree(pair.receiver.copy) == tree(pair.volume)


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(rounds=st.lists(st.tuples(CHANGES, STEPS), min_size=2, max_size=5))
def test_the_copy_is_identical_after_any_changes(rounds):
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as folder,
        pair_in(Path(folder), command=None) as pair,
    ):
        pair.sync()
        committed = tree(pair.volume)
        for changes, step in (*rounds, ((), "snapshot")):
            apply_changes(pair.volume, changes)
            if step == "settle":
                settle()
            elif step == "restart":
                pair.receiver.inspect()  # closes its journal, which a thread's end does not
                pair.receiver.restart()
            pair.sync(step if step in {"final", "precopy"} else "snapshot")
            committed = committed if step == "precopy" else tree(pair.volume)
            assert tree(pair.receiver.copy) == committed


def test_only_changed_blocks_are_sent(pair):
    (pair.volume / "db").write_bytes(Random(1).randbytes(3 * MIB))
    pair.sync()
    with (pair.volume / "db").open("r+b") as file:
        for offset in (5, MIB - 1, MIB):
            os.pwrite(file.fileno(), b"changed"[: 1 if offset > 5 else 7], offset)
    assert pair.sync().sent.changed_bytes == 3 * BLOCK_BYTES
    assert_identical(pair)


@pytest.mark.parametrize("side", ["sender", "receiver"])
def test_a_restart_sends_no_data_again(pair, side):
    (pair.volume / "db").write_bytes(Random(1).randbytes(MIB + 1))
    pair.sync()
    getattr(pair, side).restart()
    sync = pair.sync()
    assert (sync.sent.changed_bytes, sync.sending.pauses) == (0, 0)


def test_a_change_that_keeps_size_and_modification_time_is_found(pair):
    (path := pair.volume / "file").write_text("old")
    before = path.stat()
    settle()
    pair.sync()
    path.write_text("new")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    pair.sync()
    assert_identical(pair)


@pytest.mark.parametrize("is_settled", [False, True])
def test_repeated_writes_to_a_mapped_page_are_found(disk_pair, is_settled):
    """A write to a page that is dirty already changes no file time."""
    (path := disk_pair.volume / "mapped").write_bytes(bytes(BLOCK_BYTES))
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        for value in range(1, 5):
            memory[0] = value
            if is_settled:
                settle()
            disk_pair.sync()
            assert (disk_pair.receiver.copy / "mapped").read_bytes()[0] == value


def test_writes_to_a_mapped_page_are_found_among_many_files(disk_pair, monkeypatch):
    monkeypatch.setattr(scanner, "FILE_SYNCS_MAX", 0)
    test_repeated_writes_to_a_mapped_page_are_found(disk_pair, is_settled=True)


def test_writes_to_a_mapped_page_are_found_on_tmpfs():
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as folder,
        pair_in(Path(folder), command=None) as pair,
    ):
        test_repeated_writes_to_a_mapped_page_are_found(pair, is_settled=True)


def test_an_idle_volume_causes_no_pause_and_no_write(pair):
    (pair.volume / "folder").mkdir()
    (pair.volume / "folder" / "db").write_bytes(Random(1).randbytes(MIB))
    (pair.volume / "link").symlink_to("folder")
    first = pair.sync()
    settle()
    before = change_times(pair.volume.parent.parent)
    for _ in range(2):
        idle = pair.sync()
        assert (idle.sending.pauses, idle.sent.changed_bytes) == (0, 0)
        assert idle.received.taken_at > first.received.taken_at
    assert change_times(pair.volume.parent.parent) == before


def test_a_sparse_file_stays_sparse(pair):
    size, offset = 1 << 40, 1 << 39
    with (pair.volume / "sparse").open("wb") as file:
        file.write(bytes(2 * MIB))
        os.pwrite(file.fileno(), b"middle", offset)
        file.truncate(size)
    assert pair.sync().sent.changed_bytes == BLOCK_BYTES
    pair.receiver.restart()
    assert pair.sync().sent.changed_bytes == 0
    with (pair.receiver.copy / "sparse").open("rb") as file:
        status = os.fstat(file.fileno())
        assert (status.st_size, os.pread(file.fileno(), 6, offset)) == (size, b"middle")
    assert status.st_blocks * 512 < MIB


def test_a_link_to_the_outside_is_copied_and_not_followed(pair, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "secret").write_text("secret")
    (pair.volume / "folder").symlink_to(outside)
    (pair.volume / "file").symlink_to(outside / "secret")
    assert pair.sync().sent.changed_bytes == 0
    assert_identical(pair)


def test_the_deepest_allowed_tree_is_copied_and_a_deeper_one_is_a_problem(pair):
    deepest = pair.volume.joinpath(*"d" * (MAX_DEPTH - 1))
    deepest.mkdir(parents=True)
    pair.sync()
    pair.receiver.restart()
    pair.sync()
    before = tree(pair.volume)
    (deepest / "d").mkdir()
    assert "deep" in pair.start_sync().problems[0]
    assert tree(pair.receiver.copy) == before
    shutil.rmtree(pair.volume / "d")
    pair.sync()
    assert_identical(pair)


def bind_socket(folder: Path, name: str) -> None:
    with chdir(folder), socket.socket(socket.AF_UNIX) as server:  # the whole path may be too long
        server.bind(name)


def test_sockets_and_set_id_bits_are_left_out(pair):
    bind_socket(pair.volume, "socket")
    (pair.volume / "program").write_text("#!/bin/sh")
    (pair.volume / "program").chmod(0o6755)
    assert list(pair.sync().sent.omitted.values()) == ["'data/program'"]
    assert [each.name for each in pair.receiver.copy.iterdir()] == ["program"]
    assert stat.S_IMODE((pair.receiver.copy / "program").stat().st_mode) == 0o755
    assert pair.sync().sending.pauses == 0


def test_a_former_volume_with_hard_links_and_a_socket_becomes_a_correct_copy(pair):
    """After a move, the source's volume is the copy, and its hard links are files on the target."""
    pair.receiver.run(jobs.MarkJob(None))
    pair.receiver.copy.mkdir()
    (pair.receiver.copy / "a").write_text("same")
    (pair.receiver.copy / "b").hardlink_to(pair.receiver.copy / "a")
    bind_socket(pair.receiver.copy, "socket")
    pair.receiver.run(jobs.MarkJob(snapshot(0)))
    (pair.volume / "a").write_text("new!")
    (pair.volume / "b").write_text("same")
    pair.sync()
    assert_identical(pair)


def test_a_volume_that_leaves_the_unit_leaves_the_copy(pair, tmp_path):
    (second := tmp_path / "second").mkdir()
    (second / "file").write_text("content")
    pair.more_volumes = {"second": str(second)}
    pair.sync()
    assert tree(pair.receiver.copy.with_name("second")) == tree(second)
    pair.more_volumes = {}
    pair.sync()
    assert list(pair.receiver.copy.parent.iterdir()) == [pair.receiver.copy]


def test_a_missing_volume_does_not_empty_the_copy(pair):
    (pair.volume / "file").write_text("content")
    pair.sync()
    before = tree(pair.volume)
    shutil.rmtree(pair.volume)
    assert all(pair.start_sync().problems)
    assert tree(pair.receiver.copy) == before


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_hundred_thousand_small_files(process_pair):
    pair = process_pair
    for number in range(100_000):
        folder = pair.volume / ("flat" if number % 2 else str(number % 500))
        with suppress(FileExistsError):
            folder.mkdir()
        (folder / str(number)).write_text(f"file {number}")
    pair.sync()
    shutil.rmtree(pair.volume / "2")
    (pair.volume / "flat" / "1").write_text("changed")
    result = pair.sync().sent
    assert result.changed_bytes == len("changed")
    pair.receiver.restart()
    assert pair.sync().sent.changed_bytes == 0
    assert_identical(pair)
