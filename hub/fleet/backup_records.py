"""The last backup of each volume, which the hub keeps with each device's last report.

A record outlives the report that listed it, because a failing disk may lose the device's own state
before it fails altogether. It also outlives the device's revocation.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.documents import Assignment
from edge.model.backup_status import BackupRecord, BackupStatus
from edge.names import deployment_of, parts_of

KEPT_VOLUMES_MAX = 1024
"""The most volumes that are remembered for one device; those in its last report come first."""


class VolumeBackup(Struct, frozen=True, kw_only=True, gc=False):
    """The last backup of a volume that one device has reported."""

    volume: str
    """See `volume_key`."""
    record: BackupRecord | None
    at: float
    """By the hub's clock: when it succeeded, or without a record, when backups were enabled."""


BackupsByDevice = Mapping[str, Sequence[VolumeBackup]]


def volume_key(slot: str, volume: str) -> str:
    """Return a volume's key, such as ``shop/data~berlin``; it survives renames and replacements."""
    _, separator, suffix = parts_of(slot)
    return f"{deployment_of(slot)}/{volume}{separator}{suffix}"


def may_report(slot: str, node: str, site: str, assignment: Assignment | None) -> bool:
    """Return whether the hub accepts backup records for replica ``slot`` from device ``node``.

    The replica must belong to that device or its ``site``; a numbered replica must be in its
    ``assignment``. A false record would block a restore, which waits for the newest recorded
    backup.
    """
    _, separator, suffix = parts_of(slot)
    if separator == ".":
        return assignment is not None and any(each.slot == slot for each in assignment.replicas)
    return suffix == (node if separator == "@" else site)


def merge_statuses(
    kept: Sequence[VolumeBackup], statuses: Iterable[BackupStatus], reported_at: float, now: float
) -> tuple[VolumeBackup, ...]:
    """Return a device's backup records, ``kept``, updated from the ``statuses`` in a new report.

    A record remains even if the report no longer lists its volume. The device's clock may be wrong,
    so a new backup's time is limited to between the previous report (``reported_at``) and ``now``.
    """
    earlier = {each.volume: each for each in kept}
    merged = {}
    for status in statuses:
        for name in status.volumes:
            key = volume_key(status.slot, name)
            old = earlier.get(key)
            merged[key] = old or VolumeBackup(volume=key, record=None, at=now)
            last = status.last
            if last and name in last.volumes and not (old and _is_known(last, old.record)):
                at = min(max(last.taken_at, reported_at if old else 0.0), now)
                merged[key] = VolumeBackup(volume=key, record=last, at=at)
    unlisted = (each for each in kept if each.volume not in merged)
    return (*merged.values(), *unlisted)[:KEPT_VOLUMES_MAX]


def _is_known(new: BackupRecord, old: BackupRecord | None) -> bool:
    """Return whether a backup is not new: it is the recorded snapshot, or an older one.

    A device whose disk was restored reports an older snapshot.
    """
    if old is None or (old.repository, old.address) != (new.repository, new.address):
        return False
    is_older = new.counter < old.counter and new.taken_at <= old.taken_at
    return is_older or new.snapshot == old.snapshot


def newest_by_volume(by_device: BackupsByDevice) -> dict[str, VolumeBackup]:
    """Return the last backup of each volume on any device, by `volume_key`."""
    groups: dict[str, list[VolumeBackup]] = {}
    for _, kept in sorted(by_device.items()):
        for backup in kept:
            groups.setdefault(backup.volume, []).append(backup)
    return {key: newest(group) for key, group in groups.items()}


def newest(candidates: Sequence[VolumeBackup]) -> VolumeBackup:
    """Return the newest of a volume's backup records, from the repository that was used last.

    If there is no snapshot yet, return the record that has waited longest for one.
    """
    ordered = sorted(candidates, key=lambda each: each.at)
    stored = [(each.record, each) for each in ordered if each.record]
    if not stored:
        return ordered[0]
    last, _ = stored[-1]
    current = (each for each in stored if each[0].repository == last.repository)
    return max(current, key=lambda each: each[0].counter)[1]
