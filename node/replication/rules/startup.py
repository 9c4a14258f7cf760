"""Checks a primary's original at start-up, and decides whether the replicas may start on it.

Before a standby commits a sync, the primary writes the sync's number to a *marker* file on the
volumes' own disk. A disk that was restored from a backup therefore has an old marker. That shows
that the standbys have syncs which the disk lacks, so they are not overwritten.
"""

import hashlib

from msgspec.structs import replace

from edge.util.text_utils import join_truncated
from node.replication.model.inputs import UnitDecision, UnitInput
from node.replication.model.lineage import Position
from node.replication.model.models import Marks, Unit
from node.replication.model.orders import CheckOrder, DiskCheck
from node.replication.model.records import UnitRecord
from node.replication.rules import outdated, waiting

STANDBY_CHECK_TIMEOUT = 60.0
"""Seconds after its start for which a primary waits for a standby to inspect its copy."""


def check_order(record: UnitRecord, *, is_boot: bool) -> CheckOrder:
    return CheckOrder(
        previous=record.history.marker, marker=_marker_name(record.unit), is_boot=is_boot
    )


def begin_epoch(inputs: UnitInput, record: UnitRecord, check: DiskCheck) -> UnitRecord:
    """Return the record with which the original is used, after a check of its disk."""
    history = record.history
    is_boot = check.order.is_boot
    in_use = {*history.copy_epochs.values(), *inputs.copy_epochs}
    lineage = record.lineage.resume(_last_sync(record, check), inputs.new_epoch, in_use)
    history = replace(
        history,
        is_linked=True,
        marker=check.order.marker if check.base is not None else "",
        marker_base=check.base or Position(),
    )
    if is_boot:
        gone = record.created.keys() & set(inputs.local.missing_volumes)
        vanished = set() if inputs.local.is_running else {*history.vanished, *check.emptied, *gone}
        marks = _after_boot(history.marks, inputs.new_epoch)
        history = replace(history, marks=marks, vanished=tuple(sorted(vanished)))
    return replace(record, lineage=lineage, history=history)


def find_hold(inputs: UnitInput, record: UnitRecord) -> UnitDecision | None:
    """Return why stopped replicas must not start from the original, if they must not."""
    history = record.history
    is_assigned = inputs.local.is_assigned
    if history.vanished:
        decision = _wait_for_vanished(inputs, history.vanished)
        return replace(decision, hold="vanished", is_waiting=is_assigned)
    if device := outdated.newer_device(inputs, history):
        is_restored = history.newer_generation == record.lineage.generation
        return replace(
            waiting.wait_while_outdated(inputs, device, is_proven=bool(history.newer_on)),
            hold="restored" if is_restored else "outdated",
            newer_on=device,
            is_waiting=is_assigned,
        )
    return None


def is_checking(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether the primary must wait at start-up, as a neighbour may announce newer data."""
    if not inputs.has_awaited_site or outdated.awaits_owner(inputs, record.history):
        return True
    present = (each.notice for each in inputs.peers if each.is_present)
    is_inspecting = any(each.is_checking and each.role == "none" for each in present)
    arriving = inputs.reachable.intersection(record.standbys) - inputs.heard
    is_silent = any(inputs.notice_of(each) is None for each in arriving)
    return (is_inspecting or is_silent) and inputs.uptime < STANDBY_CHECK_TIMEOUT


def _marker_name(unit: Unit) -> str:
    text = " ".join((unit.deployment, *sorted(unit.all_volumes)))
    return hashlib.sha256(text.encode()).hexdigest()[:20]


def _last_sync(record: UnitRecord, check: DiskCheck) -> Position | None:
    """Return the last sync that the disk contains; None if there was none in this epoch.

    Without a marker, as after release 0.3.0, all reserved sync numbers count.
    """
    history = record.history
    if not history.marker or check.sent is None:
        return Position(record.lineage.epoch, record.sync - 1) if record.sync else None
    return None if check.sent == history.marker_base else check.sent


def _after_boot(marks: Marks, boot: int) -> Marks:
    series = marks.boot_series if marks.is_unverified else boot
    return replace(marks, boot=boot, boot_series=series, is_unverified=True)


def _wait_for_vanished(inputs: UnitInput, volumes: tuple[str, ...]) -> UnitDecision:
    problem = f"all files of volume {join_truncated(volumes)} vanished while the device was off"
    if name := waiting.better_copy(inputs, None):
        remedy = f"to start from the copy on {name}"
        return waiting.wait_for_promotion(problem, remedy, inputs.promotion(name))
    if inputs.keeps_points:
        remedy = "to start from the last local copy"
        return waiting.wait_for_promotion(problem, remedy, inputs.promotion())
    remedy = "bring a standby online, or to start without them"
    return waiting.wait_for_promotion(problem, remedy, inputs.promotion(option="--empty"))
