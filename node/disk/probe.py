"""Probes the device's disks, to notice one that has become read-only, fails or hangs.

Most probes do not wear flash. An empty write fails on a read-only file system and waits on a frozen
one, and a read past the page cache reaches the disk itself.
"""

import errno
import os
from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from threading import Event

from msgspec import Struct, field

from edge.model.sickness import Cause
from edge.util import files
from node.device.sickness import SicknessMonitor
from node.disk import reserve

PROBE_FILE = "write-probe"
PROBE_BYTES = 4096
PROBE_INTERVAL = 10.0
WRITE_INTERVAL = 600.0
"""Seconds between probes that really write. With ext4's journal, each costs about 30 KiB."""
CAUSES = {
    errno.EROFS: Cause.READ_ONLY_DISK,
    errno.EIO: Cause.DISK_ERROR,
    errno.EUCLEAN: Cause.DISK_ERROR,
    errno.EBADMSG: Cause.DISK_ERROR,
}
"""The last two are ext4's errors for damaged metadata. A full disk is no sickness."""


class DiskProber(Struct, kw_only=True):
    """Probes the disks in its own thread, because a hung disk also blocks the event loop."""

    monitor: SicknessMonitor
    folders: Callable[[], Sequence[Path]]
    """Returns the state folder, and then Podman's store if that is on another file system."""
    clock: Callable[[], float]
    _requested: Event = field(default_factory=Event)
    _is_stopped: bool = False
    _writable: set[Path] = field(default_factory=set)
    _passed_at: float = inf
    _write_at: float = 0.0

    def run(self) -> None:
        """Probe until `stop` is called. The probes are aligned with the daemon's other timers."""
        self.monitor.request_disk_check = self._requested.set
        while not self._is_stopped:
            is_requested = self._requested.is_set()
            if is_requested:
                self._requested.clear()
            self.probe(must_write=is_requested)
            self._requested.wait(PROBE_INTERVAL - self.clock() % PROBE_INTERVAL)

    def stop(self) -> None:
        self._is_stopped = True
        self._requested.set()

    def probe(self, *, must_write: bool = False) -> None:
        """Probe each disk once, and note the symptoms."""
        now = self.clock()
        folders = self.folders()
        self._writable.add(folders[0])
        is_write_due = must_write or now >= self._write_at
        self.monitor.note(Cause.HUNG_DISK, now)
        faults = {each: cause for each in folders if (cause := self._probe(each, is_write_due))}
        self.monitor.clear(Cause.HUNG_DISK)
        self.monitor.is_store_failing = folders[-1] in faults
        for cause in {*CAUSES.values()} - {*faults.values()}:
            self.monitor.clear(cause)
        for folder, cause in faults.items():
            # A file system does not turn read-only for a moment, so no single failure is doubted.
            since = min(self._passed_at, now) if cause == Cause.READ_ONLY_DISK else now
            self.monitor.note(cause, since, str(folder))
        if faults:
            self._write_at = now  # only a real write shows that the disk works again
            return
        self._passed_at = now
        if is_write_due:
            self.monitor.disk_passed_at = now
            self._write_at = now + WRITE_INTERVAL

    def _probe(self, folder: Path, is_write_due: bool) -> Cause | None:
        """Probe the disk that a folder is on; return its fault, or None.

        The probe writes real data only with ``is_write_due``, to spare the flash. Errors are
        ignored until a probe has once passed in that folder, because the systemd sandbox may make
        Podman's store read-only on a healthy disk.
        """
        try:
            _access(folder / reserve.FOLDER / PROBE_FILE, is_write_due=is_write_due)
        except OSError as error:
            return CAUSES.get(error.errno or 0) if folder in self._writable else None
        self._writable.add(folder)
        return None


def _access(path: Path, *, is_write_due: bool) -> None:
    if is_write_due:
        path.parent.mkdir(files.PRIVATE_FOLDER_MODE, exist_ok=True)
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOATIME, files.PRIVATE_MODE)
    try:
        if os.write(descriptor, os.urandom(PROBE_BYTES) if is_write_due else b""):
            os.fdatasync(descriptor)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        os.pread(descriptor, PROBE_BYTES, 0)
    finally:
        os.close(descriptor)
