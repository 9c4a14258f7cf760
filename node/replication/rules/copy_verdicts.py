"""Decides whether a standby's copy may be deleted, or has writes that must be kept."""

from msgspec.structs import replace

from node.replication.model.inputs import RecordChange, UnitInput
from node.replication.model.models import Snapshot
from node.replication.model.notices import position_hash
from node.replication.model.records import UnitRecord


def is_contained_in_original(inputs: UnitInput, copy: Snapshot) -> bool:
    """Return whether the primary's gossip shows that it has every write that a copy has."""
    primary = inputs.primary
    own = copy.position
    if primary is None or not primary.notice.is_settled or not primary.details.covers(inputs.unit):
        return False
    parent = primary.notice.parent
    is_parent = own.epoch == parent.epoch and own.sync <= parent.sync
    is_recent = is_parent or own.epoch == primary.notice.position.epoch
    return is_recent or position_hash(own) in primary.details.superseded


def diverge_on_verdict(inputs: UnitInput, copy: Snapshot) -> RecordChange | None:
    """Return the record change that keeps this standby's copy as a diverged volume, or None.

    The copy is kept if the primary gossips that its own data lacks some of the copy's writes.
    """
    primary = inputs.primary
    if primary is None or position_hash(copy.position) not in primary.details.diverged:
        return None
    return diverge(inputs, copy, f"a copy with writes that {inputs.name(primary.device)} lacked")


def diverge(inputs: UnitInput, copy: Snapshot, reason: str) -> RecordChange:
    """Return the record change that keeps a copy as a diverged volume, so it is not overwritten."""
    assert inputs.record is not None  # noqa: S101 - a copy has one
    history = replace(inputs.record.history, cause=inputs.cause(reason))
    record = UnitRecord(unit=inputs.record.unit, role="diverging", snapshot=copy, history=history)
    return RecordChange(record, f"{reason} is kept as diverged")
