"""Detects a daemon that keeps crashing, so that a neighbour gets the floating address.

Such a daemon would otherwise claim the address again at every start.
"""

from contextlib import suppress

from edge.errors import StoreError
from node.device.state_files import StateFile, StateFolder

SHORT_RUNS_FILE = StateFile("short-runs.json", int, on_damage="ignore")
"""On a tmpfs: the starts since a daemon last exited cleanly, or ran for `STABLE_AFTER`."""
CRASH_LOOP_RUNS = 2
STABLE_AFTER = 60.0
SUSPENSION = 10.0
"""Seconds after a start in which such a daemon is no candidate, so that a standby takes over."""


class CrashLoopDetector:
    """Counts how often in a row the daemon has ended soon after its start.

    Each start is counted at once, because a killed daemon cannot record its end. The count is reset
    once the daemon has run for `STABLE_AFTER`.
    """

    def __init__(self, run: StateFolder, now: float) -> None:
        self._run = run
        self._started_at = now
        self._starts = 0
        self._save((run.load(SHORT_RUNS_FILE) or 0) + 1)

    @property
    def is_looping(self) -> bool:
        return self._starts > CRASH_LOOP_RUNS

    def is_suspended(self, now: float) -> bool:
        return self.is_looping and now < self._started_at + SUSPENSION

    def update(self, now: float) -> None:
        if self._starts and now >= self._started_at + STABLE_AFTER:
            self.reset()

    def reset(self) -> None:
        self._save(0)

    def _save(self, starts: int) -> None:
        self._starts = starts
        with suppress(StoreError):  # a full tmpfs must not cost the site its address
            self._run.save(SHORT_RUNS_FILE, starts or None)
