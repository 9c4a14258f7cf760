"""Formats the table of `edgectl volumes`."""

from collections import Counter
from collections.abc import Mapping

from msgspec.structs import replace

from edge.tools.ctl.output import tables
from edge.tools.ctl.volumes.rows import BackupRow, FleetVolumes, PointRow, VersionRow, VolumeRow
from edge.util import units
from edge.util.text_utils import join_truncated

TITLES = (
    "VOLUME",
    "NODE",
    "SITE",
    "ID",
    "SIZE",
    "STATE",
    "TIME (UTC)",
    "AGE",
    "USED BY",
    "SCOPE",
    "",
)
BACKUPS_SHOWN = 3


def with_newest_backups(listing: FleetVolumes) -> FleetVolumes:
    """Return the listing with only each volume's newest backups, so they do not hide the rest."""
    counts: Counter[str] = Counter()
    newest = []
    for row in listing.backups:
        counts[row.name] += 1
        if counts[row.name] <= BACKUPS_SHOWN:
            newest.append(row)
    return replace(listing, backups=tuple(newest))


def format_volumes(listing: FleetVolumes, now: float, sites: Mapping[str, str] = {}) -> str:
    """Format one line for each version; those of one volume are adjacent, the current one first.

    ``sites`` has each device's site.
    """
    scopes = {row.deployment: row.scope for row in listing.volumes}
    lines = (
        (
            f"{row.deployment}/{row.volume}",
            row.node,
            sites.get(row.node, ""),
            row.id,
            format_volume_size(row),
            _state(row),
            tables.format_time(row.time) if row.time else "",
            _format_age(row, now),
            join_truncated(row.used_by) if isinstance(row, VolumeRow) else "",
            scopes.get(row.deployment, ""),
            _format_reason(row),
        )
        for row in sorted(listing.versions, key=_order)
    )
    return tables.format_table(TITLES, lines)


def format_volume_size(row: VersionRow) -> str:
    return "unknown" if row.size is None else units.format_size(row.size)


def _order(row: VersionRow) -> tuple[str, str, bool, str, float]:
    if isinstance(row, BackupRow):
        return row.deployment, row.volume, True, row.node, -row.counter
    is_other = _state(row) != "in-use"
    return row.deployment, row.version_of, is_other, "", -(row.time or 0.0) if is_other else 0.0


def _state(row: VersionRow) -> str:
    if isinstance(row, PointRow):
        return "dropped" if row.dropped else "restore-point"
    return "backup" if isinstance(row, BackupRow) else row.state


def _format_reason(row: VersionRow) -> str:
    if isinstance(row, PointRow) and row.dropped:
        return f"the restore point {row.reason} was dropped: {row.dropped}"
    if isinstance(row, VolumeRow) and row.divergence in {"tail", "fork"}:
        return f"{row.divergence}, {row.reason}"
    return row.reason


def _format_age(row: VersionRow, now: float) -> str:
    if isinstance(row, VolumeRow) and row.is_copy:
        if row.is_damaged:
            return "damaged"
        if row.age is None:
            return "incomplete" if row.is_incomplete else "unknown"
    return tables.format_age(row.time or 0.0, now)
