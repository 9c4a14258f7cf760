"""Finds the standbys that a primary has outlived, so that they do not take over after a boot.

The evidence is the primary's last report, which lists the standby as absent. It needs no clock, and
a power cut of the whole site leaves no such report.
"""

from collections.abc import Iterable

from edge.documents import Report
from edge.model.replication import DataStatus
from edge.placement import outlived, replicated

ABSENT_STATES = frozenset({"dead", "leaving", "unknown"})


def absent_neighbours(report: Report | None) -> list[str]:
    """Return the IDs of the neighbours without which a device's replicated originals are in use."""
    if report is None or not any(map(_is_replicated_original, report.data)):
        return []
    return [each.device for each in report.neighbours if each.state in ABSENT_STATES]


def notices_by_device(reports: Iterable[Report]) -> dict[str, tuple[str, ...]]:
    """Return the notices for each outlived standby's assignment, by device ID."""
    by_device = {each.device: each for each in reports}
    notices: dict[str, set[str]] = {}
    for primary in by_device.values():
        for standby in by_device.keys() & absent_neighbours(primary):
            notices.setdefault(standby, set()).update(
                outlived.encode_notice(primary.device, original)
                for original in filter(_is_replicated_original, primary.data)
                for copy in by_device[standby].data
                if replicated.describes(copy, original.slots[0], original.volumes)
            )
    return {device: tuple(sorted(filter(None, names))) for device, names in notices.items()}


def _is_replicated_original(status: DataStatus) -> bool:
    return status.role == "primary" and status.generation > 0 and "@" not in status.slots[0]
