"""Replaces remedies that give up data with the advice to unlock the device that has it."""

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.health.encryption import unlock_advice, unlock_command
from edge.model import conditions
from edge.placement import Unmatched, Unplaced
from hub.fleet.replication import REMEDY_CONDITIONS
from hub.store.state import FleetView


def advise_unplaced[T: Unplaced | Unmatched](view: FleetView, failure: T) -> T:
    if not (isinstance(failure, Unplaced) and failure.waits_for):
        return failure
    if not view.statuses[failure.waits_for].is_locked:
        return failure
    names = [failure.waits_for]
    advice = conditions.advise(unlock_command(names))
    return replace(failure, remedy=unlock_advice(names), conditions=(advice,))


def advise_replicas(view: FleetView, rows: list[ReplicaRow]) -> list[ReplicaRow]:
    """Change the rows that offer a recovery, because a locked device does not report its copies."""
    locked: dict[str, list[str]] = {}
    for device in view.statuses.values():
        if device.is_locked:
            locked.setdefault(device.site, []).append(device.name)
    return [_advise(row, locked[row.site]) if row.site in locked else row for row in rows]


def _advise(row: ReplicaRow, names: list[str]) -> ReplicaRow:
    if not conditions.find(row, conditions.RECOVERY):
        return row
    others = tuple(each for each in row.conditions if each.kind not in REMEDY_CONDITIONS)
    cleared = replace(row, reason="", data_note="", conditions=others)
    return cleared.with_note(unlock_advice(names), conditions.advise(unlock_command(names)))
