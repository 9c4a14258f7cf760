"""The time limits of one attempt, given the upgrade's ``progress_deadline`` in seconds."""

WATCHDOG_MIN_GRACE = 120.0
"""Seconds after the deadline in which the updater can roll back, and keep the log."""
BOOT_ATTEMPTS = 2
"""One power cut does not fail a trial, and a system that hangs costs only two timeouts."""
SLOW_RESTART = 30.0
"""Seconds that edge-node may need for a restart on a slow or busy device."""
RESTART_TIME = 420.0
"""Seconds for the shutdown, and for the old release to start again."""


def watchdog_timeout(deadline: float) -> float:
    """Return the seconds after which the boot watchdog resets a system on trial."""
    return deadline + max(WATCHDOG_MIN_GRACE, deadline / 3)


def max_downtime(deadline: float, *, reboots: bool) -> float:
    """Return the seconds until the old release runs again, if the new one hangs at every try."""
    return (BOOT_ATTEMPTS * watchdog_timeout(deadline) if reboots else deadline) + RESTART_TIME
