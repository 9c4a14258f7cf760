"""Decides whether to restore a backup, start empty or wait, when no device has a unit's volumes."""

from collections.abc import Collection

from msgspec import Struct

from edge.model.backup_status import BackupRecord
from edge.runs import schedule
from node.backup.failures import BackupError
from node.backup.snapshots import SHORT_ID_LENGTH, BackupSnapshot, RepositoryListing

OLDER_BACKUP_ADVICE = "`edgectl volumes` lists the backups that you can promote instead"


class Restore(Struct, frozen=True):
    """The decision to restore this snapshot before the replicas start."""

    snapshot: BackupSnapshot


class WaitForBackup(Struct, frozen=True):
    """The decision not to start the replicas yet; the caller asks again later."""

    reason: str
    code: str


class StartEmpty(Struct, frozen=True):
    """The decision to start with empty volumes, because no backup is known."""


RestoreChoice = Restore | WaitForBackup | StartEmpty
WAIT_FOR_OWN_REPOSITORY = WaitForBackup(
    "its repository has the backups of a removed site of the same name; move that repository"
    " away on the server, or choose with `edgectl volumes promote --empty` or `--from`",
    "removed-site",
)


def choose_after_error(
    error: BackupError, record: BackupRecord | None, *, was_opened: bool
) -> RestoreChoice:
    """Decide whether a unit starts empty or waits, if its backup repository cannot be read.

    It starts empty only if no backup is known and the repository has never been opened, so that a
    new site can start without its backup server. It still waits after a local error, because the
    server was then not tried. It also waits after a wrong password, which proves that a repository
    exists.
    """
    if record is None and not was_opened and error.code not in {"local", "wrong-password"}:
        return StartEmpty()
    return WaitForBackup(f"cannot look for its backup: {error}", error.code)


def choose_snapshot(
    listing: RepositoryListing, source: str, volumes: Collection[str], record: BackupRecord | None
) -> RestoreChoice:
    """Decide which snapshot to restore, or that the unit must wait or start empty.

    The newest complete snapshot of ``source`` (a deployment at a site or device) with any of
    ``volumes`` is chosen. ``record`` is the last known backup. The unit waits rather than restore
    an older snapshot than that. Without a record, it waits if any snapshot is damaged, and starts
    empty if there is none to restore.
    """
    usable = [e for e in listing.from_source(source) if e.is_complete and e.has_any_volume(volumes)]
    if record is None:
        if listing.damaged:
            return _wait_for(listing.damaged[0], "damaged")
        return Restore(usable[-1]) if usable else StartEmpty()
    if listing.id != record.repository:  # `restic copy` changes the IDs, and keeps the tags
        usable = [each for each in usable if each.tags.history == record.history]
    if current := [each for each in usable if _is_current(each, record)]:
        return Restore(current[-1])
    if listing.id != record.repository:
        taken_at = schedule.format_local_time(record.taken_at, "UTC")
        name = f"backup {record.snapshot[:SHORT_ID_LENGTH]} of {taken_at} UTC"
        advice = f"deploy the address of that time again; {OLDER_BACKUP_ADVICE}"
        return WaitForBackup(f"{name} is in another repository; {advice}", "missing")
    return _wait_for(
        record.snapshot, "damaged" if record.snapshot in listing.damaged else "missing"
    )


def _is_current(snapshot: BackupSnapshot, record: BackupRecord) -> bool:
    """Return whether a snapshot is the last known backup (``record``), or a later one.

    With equal sequence numbers, the history IDs must match too. Both sides of a network split may
    have used the same number for different data.
    """
    tags = snapshot.tags
    is_recorded = (tags.counter, tags.history) == (record.counter, record.history)
    return is_recorded or tags.counter > record.counter


def _wait_for(snapshot_id: str, code: str) -> WaitForBackup:
    problem = f"backup {snapshot_id[:SHORT_ID_LENGTH]} is {code}"
    advice = f"check the repository and its address; {OLDER_BACKUP_ADVICE}"
    return WaitForBackup(f"{problem}; {advice}", code)
