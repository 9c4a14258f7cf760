"""Decides which backup snapshots expire, so that bad snapshots never replace good ones.

A snapshot is bad if it is empty, incomplete or wrongly dated. Each function takes the snapshots of
one deployment at one site or device, the oldest first.
"""

from collections import Counter
from collections.abc import Sequence

from edge.model.workloads import Backup
from node.backup import timing
from node.backup.snapshots import BRANCH_SEPARATOR, BackupSnapshot, SnapshotTags

KEPT_PER_HISTORY = 3


def expired_snapshots(snapshots: Sequence[BackupSnapshot], backup: Backup) -> list[str]:
    """Return the IDs of the snapshots to remove under ``backup.keep``, the oldest first.

    A snapshot's age is the sum of the gaps between the complete snapshots from it to the newest.
    Each gap counts as at most one interval of the backup schedule. So neither a clock that jumps
    nor a long outage expires many snapshots at once.
    """
    complete = [each for each in snapshots if each.is_complete]
    if not (backup.keep and complete):
        return []
    newest = complete[-1]
    expired = {e.id for e in snapshots[: snapshots.index(newest)] if not e.is_complete}
    seen = Counter[str]()
    age = 0.0
    later = newest
    for snapshot in reversed(complete):
        gap = max(0.0, later.taken_at - snapshot.taken_at)
        age += min(gap, timing.longest_gap(backup, snapshot.taken_at))
        later = snapshot
        seen[snapshot.tags.history] += snapshot.has_data
        is_protected = snapshot.has_data and seen[snapshot.tags.history] <= KEPT_PER_HISTORY
        if min(age, abs(newest.taken_at - snapshot.taken_at)) > backup.keep and not is_protected:
            expired.add(snapshot.id)
    return [each.id for each in snapshots if each.id in expired]


def choose_host(snapshots: Sequence[BackupSnapshot], tags: SnapshotTags, taken_at: float) -> str:
    """Return the restic host name for a new snapshot with these ``tags``, given the existing ones.

    On an append-only server, the administrator's `restic forget` expires snapshots by date,
    separately for each host name. Switching to a new name therefore protects the earlier snapshots.
    That is done if the data has a new lineage, if the clock has gone back, or if an empty or
    incomplete snapshot could push out good ones. Otherwise the last name is kept.
    """
    new_host = f"tutti-{tags.history[:8]}-{tags.counter}"
    history = [each for each in snapshots if each.tags.history == tags.history]
    if not history:
        return new_host
    last = history[-1]
    if taken_at < last.taken_at:
        return new_host
    has_good_ones = any(each.has_data for each in history if each.host == last.host)
    return new_host if has_good_ones and (tags.empty or not last.is_complete) else last.host


def find_forgotten_upload(
    snapshots: Sequence[BackupSnapshot], device: str, attempted: int
) -> BackupSnapshot | None:
    """Return the newest snapshot that ``device`` uploaded but does not remember, or None.

    ``attempted`` is the highest sequence number that the device remembers using. A snapshot with a
    higher number means that its disk was reset to an older image.
    """
    own = (each for each in reversed(snapshots) if each.tags.device == device and each.has_data)
    return next((each for each in own if each.tags.counter > attempted), None)


def choose_history(snapshots: Sequence[BackupSnapshot], history: str, branch: int) -> str:
    """Return the history ID to tag a new snapshot with: ``history``, perhaps with a suffix.

    ``history`` names the lineage of the data. The suffix sets apart data that has diverged from its
    own backups, as after a disk was reset to an older image. ``branch`` is the sequence number at
    which this device last noticed that, or 0. A higher suffix in the existing ``snapshots`` takes
    precedence.
    """
    related = (each.tags.history for each in snapshots if each.tags.base_history == history)
    suffixes = (each.partition(BRANCH_SEPARATOR)[2] for each in related)
    branch = max([branch, *(int(each) for each in suffixes if each.isdecimal())])
    return f"{history}{BRANCH_SEPARATOR}{branch}" if branch else history
