import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.replication.engine import applier, index, scanner
from tests.support.replication import Pair, pair_in
from tests.support.restore_points import History, new_history

ENGINE_WITH_LONG_PAUSES = """
from node.replication.engine import freezer, main
freezer.MAX_PAUSE = 900.0
main.main()
"""


@pytest.fixture(autouse=True)
def without_syncfs(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would wait for the writes of all other tests. The power-cut tests cover durability."""
    monkeypatch.setattr(applier, "syscalls", SimpleNamespace(syncfs=lambda _: None))


@pytest.fixture(autouse=True)
def closed_scratch_databases() -> Iterator[None]:
    """Close the databases that the engine caches until its process ends."""
    open_database = index.open_scratch_database
    with ExitStack() as stack, pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(
            index,
            "open_scratch_database",
            lambda *arguments: stack.enter_context(closing(open_database(*arguments))),
        )
        yield


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """A pair that is scanned as on a disk, even if the test run keeps `tmp_path` in memory."""
    monkeypatch.setattr(scanner, "_tmpfs_devices", set)
    with pair_in(tmp_path, command=None) as pair:
        yield pair


@pytest.fixture
def process_pair(tmp_path: Path) -> Iterator[Pair]:
    """A pair whose pauses have no deadline, which a large scan misses on a busy machine."""
    with pair_in(tmp_path, (sys.executable, "-Pc", ENGINE_WITH_LONG_PAUSES)) as pair:
        yield pair


@pytest.fixture
def disk_pair() -> Iterator[Pair]:
    """A pair that is never on a tmpfs, where a write through mmap changes no file time."""
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as folder,
        pair_in(Path(folder), command=None) as pair,
    ):
        yield pair


@pytest.fixture
def short_settling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the scanner trust file times after a few clock ticks instead of a second."""
    monkeypatch.setattr(scanner, "SETTLE_NS", 25_000_000)


@pytest.fixture
def history() -> Iterator[History]:
    with new_history() as history:
        yield history
