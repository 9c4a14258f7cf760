"""Deletes a copy that a layout edit has made surplus, or keeps it if it has unique writes."""

from node.replication.model.inputs import RecordChange, UnitDecision, UnitInput
from node.replication.model.models import Snapshot
from node.replication.model.orders import DeleteOrder
from node.replication.rules import copy_verdicts
from node.replication.rules.waiting import OriginalTracker


def decide(
    inputs: UnitInput, copy: Snapshot | None, original: OriginalTracker
) -> RecordChange | UnitDecision:
    """Delete a surplus copy if the original has all of it, or else keep it as diverged."""
    own = inputs.local_original
    is_contained = copy and own and own.lineage.descends_from(copy.position, own.sync)
    if copy is None or is_contained or copy_verdicts.is_contained_in_original(inputs, copy):
        return UnitDecision(order=DeleteOrder(), hold="retired")
    if own:
        return copy_verdicts.diverge(inputs, copy, "a copy from before a change of the manifest")
    decision = UnitDecision(hold="retired", is_timed=original.lost_at is not None)
    return copy_verdicts.diverge_on_verdict(inputs, copy) or decision
