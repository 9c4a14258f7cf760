"""Records what each restore point must contain, and interrupts the engine at any step."""

import errno
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest

from node.replication.engine import copy_store, freezer, jobs, transfer
from node.replication.engine.main import JobRunner
from tests.support.replication import VOLUME, Pair, pair_in, tree

WRITING_CALLS = (
    *("fsync", "fdatasync", "rename", "replace", "unlink", "rmdir", "mkdir"),
    *("pwrite", "truncate", "ftruncate", "utime"),
)


@dataclass
class History:
    """A pair, and the state of its volume at each restore point."""

    pair: Pair
    states: dict[str, object] = field(default_factory=dict)
    rng: Random = field(default_factory=lambda: Random(0))

    def write(self, size: int, offset: int = 0, name: str = "file") -> None:
        """Write bytes that do not compress."""
        (path := self.pair.volume / name).touch()
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(self.rng.randbytes(size))

    def sync(self, reason: str = "", *, is_retry: bool = False, mode: str = "snapshot") -> str:
        """Sync after a boot, an update or neither; return the ID of the new point, or ""."""
        if reason:
            getattr(self.pair, f"note_{reason}")(is_retry=is_retry)
        copy = self.pair.receiver.copy
        before = tree(copy) if copy.exists() else None
        self.pair.sync(mode)
        return self.note_points(before)

    def note_points(self, state: object) -> str:
        new = [each.id for each in self.pair.receiver.points() if each.id not in self.states]
        self.states |= dict.fromkeys(new, state)
        return new[0] if new else ""

    def verified(self) -> list[str]:
        """Compare each point with its recorded state, and return the IDs."""
        receiver = self.pair.receiver
        ids = [e.id for e in receiver.points() if not e.dropped and e.volume == VOLUME]
        for point in ids:
            assert tree(receiver.export(point)) == self.states[point]
        return ids

    def dropped(self) -> dict[str, str]:
        return {each.id: each.dropped for each in self.pair.receiver.points() if each.dropped}

    def stored_files(self) -> list[Path]:
        """Return the deltas, and the files of the frozen bases."""
        paths = (self.pair.receiver.store / jobs.POINTS_FOLDER).rglob("*")
        return [each for each in paths if each.is_file() and each.name != "catalogue"]

    def stored_bytes(self) -> int:
        return sum(each.stat().st_size for each in self.stored_files())

    def promote(self) -> None:
        self.pair.receiver.run(jobs.MarkJob(None))
        self.pair.receiver.run(jobs.DeleteJob())


@contextmanager
def new_history() -> Iterator[History]:
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as folder,
        pair_in(Path(folder), command=None) as pair,
    ):
        pair.note_update()
        yield History(pair)


def limit_disk(monkeypatch, history: History, room: int) -> None:
    """Report a disk with ``room`` bytes above the reserve, which the points use and free."""
    total = copy_store.RESERVED_BYTES + history.stored_bytes() + room

    def statvfs(_):
        free = total - history.stored_bytes()
        return os.statvfs_result((1, 1, total, free, free, 0, 0, 0, 0, 255))

    monkeypatch.setattr(os, "statvfs", statvfs)


class _Killed(BaseException):
    """No error handler of the engine catches this."""


@contextmanager
def killed_after(steps: int) -> Iterator[list[str]]:
    """End all jobs of in-process engines after some writing calls; yield the calls refused."""
    refused: list[str] = []
    allowed = iter(range(steps))
    perform = JobRunner._perform  # noqa: SLF001 - to inject the fault

    def limit(name: str):
        real = getattr(os, name)

        def call(*args, **kwargs):
            if next(allowed, None) is None:
                refused.append(name)
                raise _Killed
            return real(*args, **kwargs)

        return call

    def perform_until_killed(runner: JobRunner) -> jobs.JobResult:
        try:
            return perform(runner)
        except _Killed:
            if journal := runner._state.copy.store._journal:  # noqa: SLF001 - as an exit does
                journal.close()
            raise OSError(errno.EINTR, "killed") from None

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(JobRunner, "_perform", perform_until_killed)
        patch.setattr(transfer, "ERROR_DELIVERY_TIMEOUT", 0.1)
        for name in WRITING_CALLS:
            patch.setattr(os, name, limit(name))
        yield refused


def before_each_pause(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    paused = freezer.paused

    @contextmanager
    def act_and_pause(*arguments: object) -> Iterator[float]:
        action()
        with paused(*arguments) as deadline:
            yield deadline

    monkeypatch.setattr(freezer, "paused", act_and_pause)
