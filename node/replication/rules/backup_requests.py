"""An operator's requests for a backup, and the reasons to refuse one."""

from msgspec import Struct

from node.replication.model.inputs import UnitInput

START_TIMEOUT = 60.0
"""Seconds for which a requested backup may wait while neither its copy nor restic is at work."""


class BackupRequest(Struct):
    """An operator's request for a backup, which must include all writes before ``at``.

    ``at`` is in seconds since boot.
    """

    at: float
    snapshot: str = ""
    problem: str = ""

    @property
    def has_ended(self) -> bool:
        return bool(self.snapshot or self.problem)


def find_refusal(inputs: UnitInput) -> str:
    """Return why this device cannot back up a unit now, or ""."""
    if not inputs.local.is_assigned:
        return "its workload is stopped, or runs on another device"
    if inputs.is_following:
        return "only the leader makes backups; see `edgectl ps`"
    if not (inputs.record and inputs.record.role == "primary" and inputs.local.has_volumes):
        return "its data is not on this device yet; see `edgectl ps`"
    if inputs.is_store_failing:
        return "the disk with its volumes has errors; see `edgectl doctor`"
    return ""
