"""Pauses containers with the kernel's cgroup freezer.

`podman pause` does the same, but takes a tenth of a second each way. The paused cgroups are first
noted in a file, so that they are resumed even if this process is killed.
"""

import errno
import os
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from edge.errors import TemporaryError
from edge.util import files
from node.replication.engine.jobs import Writer

MAX_PAUSE = 2.0  # seconds
CGROUP_ROOT = Path("/sys/fs/cgroup")
V1_FILE = "freezer.state"
V2_FILE = "cgroup.freeze"
FREEZE = {V1_FILE: "FROZEN", V2_FILE: "1"}
THAW = {V1_FILE: "THAWED", V2_FILE: "0"}
NOTE_PREFIX = "paused-"
POLL_INTERVAL = 0.001


def find_controls(writers: Iterable[Writer]) -> list[Path]:
    """Return the cgroup files through which these running containers can be paused.

    The paths stay valid if a container restarts.
    """
    controls = []
    for writer in writers:
        with suppress(FileNotFoundError, ProcessLookupError):
            lines = Path(f"/proc/{writer.pid}/cgroup").read_text().splitlines()
            controls += _container_control(lines, writer.container)
    return controls


def _container_control(lines: Iterable[str], container: str) -> list[Path]:
    groups = {line.split(":", 2)[1]: line.split(":", 2)[2] for line in lines}
    v2_root = CGROUP_ROOT / "unified" if (CGROUP_ROOT / "unified").is_dir() else CGROUP_ROOT
    for key, root, file in (("freezer", CGROUP_ROOT / "freezer", V1_FILE), ("", v2_root, V2_FILE)):
        names = groups.get(key, "").split("/")
        # The process may be in a cgroup below the container's, as under systemd.
        for depth, name in enumerate(names, 1):
            if container in name:
                return [root.joinpath(*names[:depth], file)]
    return []


def pause_lock(notes: Path) -> AbstractContextManager[None]:
    """Return the lock for pausing containers, so that a sync and a backup never pause at once.

    Otherwise one job would resume the other's containers. ``notes`` is the folder in which the
    paused containers are recorded.
    """
    return files.lock_folder(notes)


@contextmanager
def paused(controls: Sequence[Path], notes: Path) -> Iterator[float]:
    """Pause containers for at most `MAX_PAUSE`; yield the monotonic time at which that ends.

    The caller holds `pause_lock`. A container that a user has paused stays paused.
    """
    controls = [each for each in controls if not _is_frozen(each)]
    note = notes / f"{NOTE_PREFIX}{os.urandom(8).hex()}"
    note.write_text("".join(f"{each}\n" for each in controls))
    deadline = time.monotonic() + MAX_PAUSE
    watchdog = threading.Timer(MAX_PAUSE, _thaw, [controls])  # the disk may hang
    watchdog.start()
    try:
        pending = list(controls)
        while pending := [each for each in pending if not _freeze(each)]:
            if time.monotonic() >= deadline:
                raise TemporaryError(f"the containers did not pause within {MAX_PAUSE:.0f} s")
            time.sleep(POLL_INTERVAL)
        yield deadline
    finally:
        _thaw(controls)
        watchdog.cancel()
        note.unlink(missing_ok=True)


def resume_all(notes: Path) -> None:
    """Resume the containers that this or an earlier process has paused."""
    for note in notes.glob(f"{NOTE_PREFIX}*"):
        with suppress(FileNotFoundError):
            _thaw(map(Path, note.read_text().splitlines()))
            note.unlink()


def _freeze(control: Path) -> bool:
    """Ask the kernel to freeze a cgroup; return whether it is frozen, or gone."""
    try:
        _write(control, FREEZE[control.name])
    except OSError as error:
        if error.errno not in {errno.ENOENT, errno.ENODEV}:
            raise
        return True
    return _is_frozen(control)


def _is_frozen(control: Path) -> bool:
    if control.name == V1_FILE:
        return files.read_small_file_or_empty(str(control)).strip() == FREEZE[V1_FILE]
    return "frozen 1" in files.read_small_file_or_empty(str(control.with_name("cgroup.events")))


def _thaw(controls: Iterable[Path]) -> None:
    for control in controls:
        with suppress(OSError, KeyError):  # the container has ended
            _write(control, THAW[control.name])


def _write(control: Path, value: str) -> None:
    descriptor = os.open(control, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(descriptor, value.encode())
    finally:
        os.close(descriptor)
