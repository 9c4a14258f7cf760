"""Chooses the backup or restore point that ``--from TIME`` means."""

from collections.abc import Sequence
from datetime import date, datetime, time, timedelta, tzinfo
from typing import Literal

from msgspec import Struct

from edge.tools.ctl.volumes.rows import BackupRow, PointRow, VersionRow

type When = Literal["latest", "yesterday"] | date | datetime | float
"""A `datetime` without an offset, and a day, are in the site's time zone."""


class VersionId(Struct, frozen=True):
    """The ID of a version, as opposed to a time."""

    id: str


def find_deadline(when: When, zone: tzinfo, now: float) -> float:
    """Return the last instant that ``when`` includes. A day lasts until its end."""
    if when == "yesterday":
        when = datetime.fromtimestamp(now, zone).date() - timedelta(days=1)
    if isinstance(when, datetime):
        if not (when.second or when.microsecond):  # times are listed to the minute
            when = when.replace(second=59, microsecond=999_999)
        return when.replace(tzinfo=when.tzinfo or zone).timestamp()
    if isinstance(when, date):
        return datetime.combine(when, time.max, zone).timestamp()
    return float("inf") if when == "latest" else when


def earlier_versions(rows: Sequence[VersionRow]) -> list[BackupRow | PointRow]:
    """Return the backups and the restore points that exist, the newest first."""
    backups = [row for row in rows if isinstance(row, BackupRow)]
    points = [row for row in rows if isinstance(row, PointRow) and not row.dropped]
    earlier: list[BackupRow | PointRow] = [*backups, *points]
    return sorted(earlier, key=lambda row: -row.time)


def choose(rows: Sequence[VersionRow], when: When, zone: tzinfo, now: float) -> VersionRow | None:
    """Return the newest backup or restore point that was taken until ``when``.

    ``latest`` is the last backup by its counter, whatever the device's clock said.
    """
    earlier = earlier_versions(rows)
    backups = [row for row in earlier if isinstance(row, BackupRow)]
    if when == "latest" and backups:
        return max(backups, key=lambda row: row.counter)
    deadline = find_deadline(when, zone, now)
    return next((row for row in earlier if row.time <= deadline), None)
