"""Detects that a device with release 0.3.0 treats a renamed unit's volumes as new data."""

from collections.abc import Iterable

from node.replication.model.models import Unit
from node.replication.model.notices import Announcement
from node.replication.model.records import UnitRecord


def has_second_history(
    record: UnitRecord, target: Unit, announcements: Iterable[Announcement]
) -> bool:
    """Return whether release 0.3.0 has begun, or will begin, another history for a volume."""
    for each in announcements:
        is_primary = each.notice.role == "primary"
        if each.key == target.key and (is_primary or each.notice.role == record.role):
            return True
        if each.key == record.unit.key and is_primary and not each.notice.keeps_points:
            return record.role == "copy"
    return False
