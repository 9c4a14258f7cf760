"""The backup status that devices report, and the hub's permission to restore a backup."""

from typing import Annotated

from msgspec import Meta

from edge.model.replication_fields import MAX_UNIT_VOLUMES
from edge.model.value import Since, Value
from edge.names import Counter, Name, Seconds, Short, Text

REPORTED_BACKUPS_MAX = 256
FORMER_REPOSITORIES_MAX = 16
VolumeNames = Annotated[tuple[Name, ...], Meta(max_length=MAX_UNIT_VOLUMES)]


class BackupRecord(Value, frozen=True):
    """A complete snapshot that a device has stored in a repository, or has restored from it."""

    repository: Short
    """The repository's own ID."""
    address: Short
    """A hash of the repository's address."""
    snapshot: Short
    counter: Counter
    """Orders the snapshots of a repository, because clocks may be wrong."""
    volumes: VolumeNames
    history: Short = ""
    taken_at: Seconds = 0.0
    """In Unix time by the device's clock."""


class BackupStatus(Value, frozen=True):
    """The backup status of a set of volumes that are saved together, as a device reports it."""

    slot: Short
    """The replica whose workload has the `backup` table."""
    volumes: VolumeNames
    last: BackupRecord | None = None
    problem: Text = ""
    """Why the last backup, pruning or check failed, with a remedy; "" if all succeeded."""
    code: Short = ""
    """A stable identifier of the problem."""
    other_history: Short = ""
    """The ID of a snapshot with earlier data that the unit did not find when it started empty."""


class RestorePermit(Value, frozen=True):
    """The hub's permission for a device to restore a set of volumes from their backup.

    The hub gives it when no device in the fleet has the volumes. Without it, a device neither
    restores them nor creates them empty. It is part of the assignment, so it cannot arrive later
    than the replicas that need it.
    """

    slot: Short
    """The replica whose workload has the `backup` table, or one with new replicated volumes."""
    term: Counter
    """That replica's takeover counter. The permit ends when the replica changes device."""
    record: BackupRecord | None = None
    """The newest backup of any of the volumes; None if no device has reported one."""
    replaces_volumes: bool = False
    """Whether the original was on a revoked device, so that any volumes here are outdated."""
    former_repositories: Annotated[
        tuple[Short, ...], Meta(max_length=FORMER_REPOSITORIES_MAX), Since(15)
    ] = ()
    """The IDs of the repositories in which a removed site of the same name has its backups."""
