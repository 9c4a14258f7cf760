"""The rows of `edgectl volumes`, built from the devices' responses.

A device's clock may be wrong, so its times are converted to this machine's clock.
"""

import hashlib
from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge.model.replication_fields import PointReason
from edge.placement import data_moves
from edge.remote.bodies import ListedVolume, VolumeListing
from edge.trust import Ledger

ID_LENGTH = 8
STATE_REASONS = {
    "copy": "a standby's last sync",
    "diverged": "set aside: another version became current",
    "left-behind": "its replica runs without it",
    "unused": "no replica mounts it",
    "orphaned": "no deployment has this name; the next one gets it",
}


class VolumeRow(Struct, frozen=True, kw_only=True):
    """A volume on one device: a row of `edgectl volumes -o json`."""

    deployment: str
    volume: str
    node: str
    size: int | None
    """The volume's size in bytes, or None if it was not measured."""
    state: str
    """``in-use``, ``unused``, ``left-behind`` (replica moved), ``orphaned`` (no deployment),
    ``copy`` (on a standby) or ``diverged`` (replaced by another device's data).
    """
    used_by: tuple[str, ...]
    scope: str
    """The permission scope that owns the volume. Unrestricted operators also have access."""
    age: float | None = None
    """Seconds since a copy's snapshot; None if that is unknown, and for other volumes."""
    is_incomplete: bool = False
    """Whether a copy's first sync has not finished."""
    is_damaged: bool = False
    """Whether the last check found that a copy's files were changed after its last sync."""
    id: str = ""
    """The version's ID, which its other volumes share."""
    version_of: str = ""
    """The volume that this is a version of: `volume`, unless the data was set aside."""
    time: float | None = None
    """The time of a copy's snapshot, or else of the last write; None if it is unknown."""
    reason: str = ""
    """Why the version exists; "" for the current one."""
    is_partial: bool = False
    """Whether the unit's other volumes stayed in use, as in the restore of one volume."""
    divergence: str = ""
    """For a diverged volume: ``tail``, ``fork``, or ``replaced`` by an operator."""
    set_aside_at: float | None = None
    key: str = ""
    """The device's own name for the version."""

    @property
    def is_copy(self) -> bool:
        return self.state == "copy"

    @property
    def name(self) -> str:
        """Return the name that commands accept: ``DEPLOYMENT/VOLUME@NODE``."""
        return f"{self.deployment}/{self.volume}@{self.node}"


class PointRow(Struct, frozen=True, kw_only=True):
    """One volume of a restore point on one device."""

    deployment: str
    volume: str
    node: str
    id: str
    before: PointReason
    revision: int
    """For an update: the revision that followed this state."""
    series: str
    """Shared by the points before failed attempts in a row."""
    time: float
    size: int
    stored: int
    """The bytes of disk space that the point takes."""
    dropped: str
    """Why the point was deleted early, or "" if it exists."""
    key: str
    """The device's own name for the point."""

    @property
    def name(self) -> str:
        return f"{self.deployment}/{self.volume}@{self.node}"

    @property
    def version_of(self) -> str:
        return self.volume

    @property
    def reason(self) -> str:
        if self.before == "update":
            return f"before revision {self.revision}"
        return "before the workload's device booted"


class BackupRow(Struct, frozen=True, kw_only=True):
    """A row of `edgectl volumes` for one volume in a backup; the device ``node`` can restore it."""

    deployment: str
    volume: str
    node: str
    id: str
    """The snapshot's short ID in restic."""
    counter: int
    """Orders the backups, even if their times are wrong."""
    time: float
    size: int
    """The size of all volumes of the backup."""
    revision: int
    is_other_history: bool
    key: str
    """The snapshot's full ID."""

    @property
    def name(self) -> str:
        return f"{self.deployment}/{self.volume}@{self.node}"

    @property
    def version_of(self) -> str:
        return self.volume

    @property
    def reason(self) -> str:
        note = ", from before the data was last replaced" if self.is_other_history else ""
        return f"revision {self.revision}{note}"


VersionRow = VolumeRow | PointRow | BackupRow


class FleetVolumes(Struct, frozen=True, kw_only=True):
    """The volumes of a fleet's devices, and an error for each device that did not answer."""

    volumes: tuple[VolumeRow, ...]
    unheard: Mapping[str, str]
    restore_points: tuple[PointRow, ...] = ()
    backups: tuple[BackupRow, ...] = ()

    @property
    def versions(self) -> tuple[VersionRow, ...]:
        return (*self.volumes, *self.restore_points, *self.backups)


def volume_rows(
    listing: VolumeListing, node: str, ledger: Ledger, now: float
) -> Iterator[VolumeRow]:
    """Yield a row for each volume and copy in a device's response."""

    def local_time(at: float) -> float | None:
        return now - (listing.now - at) if 0 < at <= listing.now else None

    for volume in listing.volumes:
        state = _state(volume, ledger)
        key = volume.group
        version_of = volume.version_of or volume.volume
        if state == "diverged" and not key:
            version_of, key = _guess_origin(volume, ledger)
        yield VolumeRow(
            deployment=volume.deployment,
            volume=volume.volume,
            node=node,
            size=volume.size,
            state=state,
            used_by=volume.used_by,
            scope=ledger.owner(f"deployment/{volume.deployment}") or "",
            age=volume.age,
            is_incomplete=volume.is_incomplete,
            is_damaged=volume.is_damaged,
            id=_version_id(node, volume.deployment, "copy" if volume.is_copy else "volumes", key),
            version_of=version_of,
            time=local_time(volume.modified_at) if volume.age is None else now - volume.age,
            reason=f"set aside: {volume.reason}" if volume.reason else STATE_REASONS.get(state, ""),
            set_aside_at=local_time(volume.set_aside_at),
            is_partial=volume.is_partial,
            divergence=(volume.divergence or "fork") if state == "diverged" else "",
            key=key,
        )


def point_rows(listing: VolumeListing, node: str, now: float) -> Iterator[PointRow]:
    """Yield a row for each volume of the restore points in a device's response."""
    for point in listing.points:
        wall_age = listing.now - point.taken_at if point.taken_at else 0.0
        yield PointRow(
            deployment=point.deployment,
            volume=point.volume,
            node=node,
            id=_version_id(node, point.deployment, "point", point.id),
            before=point.reason,
            revision=point.revision,
            series=f"{point.series:x}",
            time=now - max(point.age, wall_age),
            size=point.size,
            stored=point.stored,
            dropped=point.dropped,
            key=point.id,
        )


def backup_rows(listing: VolumeListing, node: str) -> Iterator[BackupRow]:
    """Yield a row for each volume of the backups in a device's response, the newest first."""
    for backup in sorted(listing.backups, key=lambda each: -each.counter):
        for volume in backup.volumes:
            yield BackupRow(
                deployment=backup.deployment,
                volume=volume,
                node=node,
                id=backup.id[:ID_LENGTH],
                counter=backup.counter,
                time=backup.taken_at,  # another device may have made it
                size=backup.size,
                revision=backup.revision,
                is_other_history=backup.is_other_history,
                key=backup.id,
            )


def _version_id(*parts: str) -> str:
    return hashlib.sha256(" ".join(parts).encode()).hexdigest()[:ID_LENGTH]


def _guess_origin(volume: ListedVolume, ledger: Ledger) -> tuple[str, str]:
    """Return the former name and the number of a diverged volume that has no label."""
    number = volume.volume.rpartition("-diverged-")[2]
    deployment = ledger.deployments.get(volume.deployment)
    workloads = deployment.workloads if deployment else ()
    return data_moves.original_volume_name(volume.volume, workloads), number


def _state(volume: ListedVolume, ledger: Ledger) -> str:
    if volume.is_copy:
        return "copy"
    if volume.used_by:
        return "in-use"
    if data_moves.is_diverged_volume(volume.volume):
        return "diverged"
    return "unused" if volume.deployment in ledger.deployments else "orphaned"
