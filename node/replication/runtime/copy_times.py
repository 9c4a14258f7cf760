"""Stores when each copy was last current, so that its age is known after a restart or a boot.

A copy's own timestamp is not enough. A sync that finds no changes writes nothing, so that timestamp
shows only when the data last changed.
"""

from collections.abc import Container
from contextlib import suppress

from edge.errors import StoreError
from node.device.state_files import StateFile, StateFolder
from node.replication.model.lineage import Position
from node.replication.model.models import Snapshot

IDLE_TIMES_FILE = StateFile(
    "idle-copies.json", dict[str, tuple[Position, float]], on_damage="ignore"
)
"""`Unit.key` → a copy, and the wall time of a later sync that found no changes."""
SAVE_AFTER_LAG_FRACTION = 0.25
MIN_SAVE_INTERVAL = 60.0
"""The least seconds between an idle standby's saves, or that fraction of ``max_lag`` if more."""


class CopyTimes:
    """Stores when each copy was last current.

    The time is written to a tmpfs after every sync, but to the disk only occasionally.
    """

    def __init__(self, disk: StateFolder, run: StateFolder) -> None:
        self._disk = disk
        self._run = run
        self._idle = disk.load(IDLE_TIMES_FILE) or {}

    def save_boot_time(self, key: str, copy: Snapshot, taken_at: float) -> None:
        with suppress(StoreError):  # the wall time is then used instead
            self._run.save(_boot_time_file(key), (copy.position, taken_at))

    def boot_time(self, key: str, copy: Snapshot) -> float | None:
        """Return when a copy last matched the primary's data, in seconds since boot.

        ``key`` identifies the unit. Return None if no such time was recorded since this boot.
        """
        saved = self._run.load(_boot_time_file(key))
        return saved[1] if saved and saved[0] == copy.position else None

    def save_wall_time(self, key: str, copy: Snapshot, wall: float, max_lag: float) -> None:
        interval = max(MIN_SAVE_INTERVAL, SAVE_AFTER_LAG_FRACTION * max_lag)
        if abs(wall - self.wall_time(key, copy)) >= interval:
            self._idle[key] = (copy.position, wall)
            with suppress(StoreError):  # after a boot, the copy then looks older than it is
                self._disk.save(IDLE_TIMES_FILE, self._idle)

    def wall_time(self, key: str, copy: Snapshot) -> float:
        """Return the last known wall-clock time at which a copy matched the primary's data, or 0.

        ``key`` identifies the unit. If no time is stored for this copy, its own timestamp is used.
        """
        saved = self._idle.get(key)
        return saved[1] if saved and saved[0] == copy.position else copy.taken_at

    def keep_only(self, keys: Container[str]) -> None:
        self._idle = {key: each for key, each in self._idle.items() if key in keys}


def _boot_time_file(key: str) -> StateFile[tuple[Position, float]]:
    return StateFile(f"copy-{key}.json", tuple[Position, float], on_damage="ignore")
