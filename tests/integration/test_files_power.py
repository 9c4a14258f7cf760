"""`edge.util.files` under power cuts and a full disk. Needs root.

A power cut is simulated by copying the image of a mounted ext4 while the writer is stopped, so the
copy lacks unsynced data. Mounting the copy simulates the boot.
"""

import hashlib
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from edge.errors import StoreError
from edge.util import files
from tests.support import power_loss, seeds
from tests.support.power_loss import pause_process, run

machine = power_loss.machine
CUTS = 100
LONGEST_LIFE = 0.03  # seconds between two cuts: some tens of writes
AT_MOST = 64 * 1024

WRITER = """
import sys
from pathlib import Path
from edge.util import files
from tests.integration.test_files_power import content
from tests.support.power_loss import record_progress
path, count = Path(sys.argv[1]), Path(sys.argv[2])
number = 0
while True:
    files.write(path, content(number))
    record_progress(count, number)
    number += 1
"""


def content(number: int) -> bytes:
    """Return the content of the n-th write: other bytes, another length each time."""
    seed = hashlib.sha256(b"%d" % number).digest()
    return b"%d " % number + seed * (1 + number % 300)


@contextmanager
def writing(path: Path, count: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Write versions of a file, as fast as it goes, in a process of its own."""
    count.write_bytes(b"")
    words = [sys.executable, "-c", WRITER, str(path), str(count)]
    process = subprocess.Popen(words, cwd=Path(__file__).parents[2])
    try:
        while not count.stat().st_size:
            assert process.poll() is None, "the writer failed"
            time.sleep(0.01)
        yield process
    finally:
        process.kill()
        process.wait()


def test_power_cut_leaves_the_old_or_the_new_content(machine, tmp_path):
    """The file is complete, and no older than the last write that returned."""
    seed = seeds.seed()
    print(f"seed {seed}")
    rng = Random(seed)
    with writing(machine.disk / "file", tmp_path / "count") as process:
        for _ in range(CUTS):
            time.sleep(rng.uniform(0, LONGEST_LIFE))
            pause_process(process)
            done = int((tmp_path / "count").read_bytes())
            with machine.booted() as disk:
                stored = files.read(disk / "file", at_most=AT_MOST)
            assert stored in {content(done), content(done + 1)}, (done, stored[:12])
            process.send_signal(signal.SIGCONT)


def test_removes_temporary_files_left_by_a_power_cut(machine, tmp_path):
    leftovers: list[Path] = []
    with writing(machine.disk / "file", tmp_path / "count") as process:
        while not leftovers:
            pause_process(process)
            with machine.booted() as disk:
                leftovers = list(disk.glob(f".*{files.TEMPORARY_SUFFIX}"))
                files.remove_temporary_files(disk)
                assert list(disk.glob(f".*{files.TEMPORARY_SUFFIX}")) == []
                assert files.read(disk / "file", at_most=AT_MOST) is not None
            process.send_signal(signal.SIGCONT)


def test_new_parent_folders_survive_a_power_cut(machine):
    files.write(machine.disk / "a" / "b" / "keys", b"seed")
    with machine.booted() as disk:
        assert files.read(disk / "a" / "b" / "keys", at_most=AT_MOST) == b"seed"


def test_removal_survives_a_power_cut(machine):
    files.write(machine.disk / "token", b"x")
    files.remove(machine.disk / "token")
    with machine.booted() as disk:
        assert files.read(disk / "token", at_most=AT_MOST) is None


def test_unsynced_write_is_lost_in_a_simulated_cut(machine):
    """This shows that the other tests can fail. Any program's sync(2) saves a single write."""

    def is_lost(name):
        (machine.disk / name).write_bytes(b"plain")
        with machine.booted() as disk:
            return files.read(disk / name, at_most=AT_MOST) != b"plain"

    assert any(is_lost(name) for name in ("first", "second", "third"))


@pytest.fixture
def small_disk(tmp_path) -> Iterator[Path]:
    """Return a disk of 64 KiB."""
    at = tmp_path / "small"
    at.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", at)
    try:
        yield at
    finally:
        run("umount", at)


def test_a_full_disk_keeps_the_old_content(small_disk):
    """The failed write leaves no temporary file."""
    path = small_disk / "file"
    files.write(path, b"old")
    with pytest.raises(StoreError, match="No space left on device; free space"):
        files.write(path, bytes(AT_MOST))
    assert files.read(path, at_most=AT_MOST) == b"old"
    assert [each.name for each in small_disk.iterdir()] == ["file"]


def test_writes_succeed_again_once_space_is_freed(small_disk):
    path, ballast = small_disk / "file", small_disk / "ballast"
    ballast.write_bytes(bytes(60 * 1024))
    with pytest.raises(StoreError):
        files.write(path, bytes(8 * 1024))
    files.remove(ballast)
    files.write(path, bytes(8 * 1024))
    assert files.read(path, at_most=AT_MOST) == bytes(8 * 1024)
