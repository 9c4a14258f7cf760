"""The states that a device reports during an upgrade."""

from enum import StrEnum


class UpgradeState(StrEnum):
    """A device's progress, in the usual order. The values are sent in status reports."""

    UNAFFECTED = "unaffected"
    """The upgrade has nothing for this device."""
    PENDING = "pending"
    """Its wave has not opened, or the upgrade is paused."""
    DOWNLOADING = "downloading"
    """It is downloading the release or writing it to disk."""
    BLOCKED = "blocked"
    """It cannot prepare the release, for example on a full disk, and keeps trying."""
    WAITING = "waiting"
    """It is prepared, and waits for its window, a job, a busy workload or a neighbour."""
    READY = "ready"
    """It only lacks the hub's permit."""
    INSTALLING = "installing"
    VERIFYING = "verifying"
    """The new release runs, and has not yet passed the health gate."""
    ROLLING_BACK = "rolling-back"
    """An attempt has failed. The old release is starting, or checks which one is to blame."""
    COMMITTED = "committed"
    FAILED = "failed"
    """It rolled back, and will not try again."""
    REVERTED = "reverted"
    """The upgrade was aborted or failed elsewhere, and the device runs its earlier release."""


ACTIVE_STATES = frozenset(
    {UpgradeState.INSTALLING, UpgradeState.VERIFYING, UpgradeState.ROLLING_BACK}
)
"""The states in which a device counts as unavailable."""
