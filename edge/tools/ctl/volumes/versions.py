"""Selects a version of a volume by its ID, and describes what using or removing it loses."""

from collections.abc import Collection, Iterator

from edge.remote.bodies import VolumeRequest, VolumeVersion
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.volumes.rows import BackupRow, FleetVolumes, PointRow, VersionRow, VolumeRow
from edge.util.text_utils import join_truncated
from edge.util.units import format_duration


def find_version(listing: FleetVolumes, volume: VolumeRequest, version: str) -> VersionRow:
    """Return the version of a volume that has this ID; raise if no device has listed it."""
    rows = versions_of(listing, volume)
    # A point that was dropped may have been taken again.
    if matches := [row for row in rows if row.id == version]:
        return max(matches, key=_is_complete)
    problem = f"cannot find version {version!r} of {volume.title}"
    if errors := [f"{node}: {why}" for node, why in listing.unheard.items()]:
        raise CommandExit(ExitCode.FAILURE, f"{problem} ({join_truncated(errors, separator='; ')})")
    raise not_found(f"{problem}; `edgectl volumes` lists the IDs and their devices")


def newest_version(listing: FleetVolumes, volume: VolumeRequest) -> VersionRow | None:
    """Return the newest complete version of a volume, as far as the times are known."""
    rows = list(filter(_is_complete, versions_of(listing, volume)))
    backups = [row for row in rows if isinstance(row, BackupRow)]  # the newest comes first
    local = [row for row in rows if not isinstance(row, BackupRow)]
    return max((*local, *backups[:1]), key=lambda row: row.time or 0.0, default=None)


def require_complete(row: VersionRow, problem: str) -> None:
    """Raise for a dropped restore point, and for a copy before the end of its first sync."""
    if _is_complete(row):
        return
    why = "the first sync of this copy has not finished"
    if isinstance(row, PointRow):
        why = f"restore point {row.id} was dropped: {row.dropped}"
    raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; see `edgectl volumes` for others")


def standby_source(row: VersionRow) -> VolumeVersion | None:
    """Return the reference by which a device finds this copy, restore point or backup.

    It is sent in a request as the source of the data. An ordinary volume needs none, and gives
    None.
    """
    if isinstance(row, BackupRow):
        return VolumeVersion(kind="backup", id=row.key)
    if isinstance(row, PointRow):
        return VolumeVersion(kind="point", id=row.key)
    return VolumeVersion(kind="copy", id=row.key) if row.is_copy else None


def promotion_source(
    listing: FleetVolumes, row: VersionRow, unit: Collection[str]
) -> VolumeVersion:
    """Return the whole version that a row belongs to; ``unit`` has the volumes to replace."""
    if source := standby_source(row):
        return source
    assert isinstance(row, VolumeRow)  # noqa: S101 - the others have a standby source
    local = [
        each
        for each in listing.volumes
        if (each.deployment, each.node) == (row.deployment, row.node) and not each.is_copy
    ]
    members = [each for each in local if each.id == row.id]
    if row.is_partial:
        members = [*(each for each in local if not each.key and each.volume in unit), *members]
    if row.set_aside_at is None:  # no label has recorded which volumes belong together
        members = [each for each in members if each.version_of in unit]
    return VolumeVersion(kind="volumes", volumes={e.version_of: e.volume for e in (*members, row)})


def promote_command(row: VersionRow) -> str:
    return f"edgectl volumes promote {row.deployment}/{row.version_of}@{row.node} --from {row.id}"


def describe_version(row: VersionRow, now: float) -> str:
    """Return a version's ID, device, age and reason as a phrase."""
    age = f"{format_duration(now - row.time)} old" if row.time else ""
    details = "; ".join(filter(None, (age, row.reason)))
    kind = {PointRow: "restore point", BackupRow: "backup"}.get(type(row), "version")
    return f"{kind} {row.id} on {row.node}" + (f" ({details})" if details else "")


def compare_with_current(chosen: VersionRow, chosen_at: float, current_at: float) -> str:
    """Return whether the current data is newer; the times are 0 if they are unknown."""
    if not (chosen_at and current_at):
        return "it may be newer"
    gap = format_duration(abs(current_at - chosen_at))
    if current_at > chosen_at:
        return (
            f"it is newer: its last write was {gap} later, but it may lack writes of this version"
        )
    if standby_source(chosen):  # deletions and writes to mapped files may leave no time
        return "it is newer if anything has changed since that snapshot"
    return f"its last write was {gap} earlier, but it may have writes that this version lacks"


def version_time(listing: FleetVolumes, version: str, unit: Collection[str]) -> float:
    """Return the newest time among a unit's volumes in one version, or 0."""
    rows = (row for row in listing.versions if row.id == version and row.version_of in unit)
    return max((row.time or 0.0 for row in rows), default=0.0)


def removal_warnings(listing: FleetVolumes, row: VolumeRow) -> Iterator[str]:
    """Yield what else is lost with a volume or copy."""
    if row.state in {"diverged", "left-behind"}:
        yield f"{row.name} may have writes that the current data lacks, and may be newer"
    if not row.is_copy:
        return
    if others := [e.volume for e in listing.volumes if e.id == row.id and e.volume != row.volume]:
        yield f"this also deletes the copy of {join_truncated(others)}"
    if points := [e.id for e in listing.restore_points if e.name == row.name and not e.dropped]:
        yield f"this also deletes the restore points on {row.node}: {join_truncated(points)}"


def versions_of(listing: FleetVolumes, volume: VolumeRequest) -> list[VersionRow]:
    own = (row for row in listing.versions if row.deployment == volume.deployment)
    return [row for row in own if volume.volume in {row.volume, row.version_of}]


def _is_complete(row: VersionRow) -> bool:
    if isinstance(row, BackupRow):
        return True
    return not (row.dropped if isinstance(row, PointRow) else row.is_incomplete)
