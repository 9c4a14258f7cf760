"""Detects whether a job still reads or writes files, to distinguish a long sync from a hung one."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def reporting(interval: float, report: Callable[[], None]) -> Iterator[None]:
    """Call ``report`` after each interval in which the calling thread has used a file.

    On a kernel without I/O accounting, every interval counts.
    """
    path = Path(f"/proc/self/task/{threading.get_native_id()}/io")
    finished = threading.Event()

    def watch() -> None:
        before = None
        while not finished.wait(interval):
            counters = _read_counters(path)
            if counters is None or counters != before:
                report()
            before = counters

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        finished.set()
        watcher.join()


def _read_counters(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:
        return None
