"""The rules for temporary roles: data that was handed over, or is being promoted or demoted."""

from msgspec.structs import replace

from edge.model.replication import MoveState
from node.replication.model.inputs import RecordChange, UnitDecision, UnitInput
from node.replication.model.lineage import Position
from node.replication.model.orders import (
    CompareOrder,
    DemoteOrder,
    DiscardOrder,
    DivergeOrder,
    GatherOrder,
    Order,
    PromoteOrder,
)
from node.replication.model.records import History, UnitRecord
from node.replication.rules import divergence, lost_target, primary
from node.replication.rules.standbys import UNREACHABLE
from node.replication.rules.states import Released, Transition
from node.replication.rules.waiting import OriginalTracker

TARGET_TIMEOUT = 30.0
"""Seconds after which the source of a move takes the data back from a target that is gone."""


def step_released(
    inputs: UnitInput, record: UnitRecord, state: Released, original: OriginalTracker
) -> RecordChange | UnitDecision:
    """Wait until the target has promoted its copy, or certainly will not."""
    rival = inputs.primary
    notice = inputs.notice_of(record.peer)
    name = inputs.name(record.peer)
    sync = record.snapshot.sync if record.snapshot else 0
    if rival and rival.notice.generation > record.lineage.generation:
        return RecordChange(replace(record, role="demoting"))
    has_failed_over = inputs.owner not in {"", record.peer} and inputs.failover != "none"
    was_owner = record.peer in record.history.later_owners
    if original.can_replace_target(inputs) and was_owner and has_failed_over:
        # The target may have started, so the rules for a takeover from a copy apply.
        return RecordChange(replace(record, role="demoting"))
    is_newest = inputs.highest_generation <= record.lineage.generation
    if (notice and notice.role == "copy") or not is_newest or not inputs.has_met_peers:
        state.target_seen_at = inputs.now
    # While the hub assigns the replicas here, they cannot have started on the target.
    is_ours = inputs.local.is_assigned and (inputs.has_hub or inputs.failover != "none")
    if not is_ours and notice is None:
        # When contact returns, the assignment and the notice are out of date at first.
        state.target_seen_at = inputs.now
    if inputs.settings and record.peer in inputs.awaited:  # it may have promoted its copy unseen
        state.target_seen_at = inputs.now
    is_lost = inputs.now >= state.target_seen_at + TARGET_TIMEOUT
    is_declined = notice is not None and notice.declined == sync
    if not (is_lost or is_declined):
        stop = f"moving to {name} with its data"
        return UnitDecision(stop=stop, hand_to=record.peer, move="handed-over", target=record.peer)
    why = "the hub did not assign the replicas to it" if is_declined else UNREACHABLE
    back = replace(record.as_primary(), return_reason="")
    return primary.record_failure(inputs, back, record.peer, f"{name}: {why}")


def step_transition(
    inputs: UnitInput, record: UnitRecord, state: Transition, *, has_failed: bool
) -> RecordChange | UnitDecision:
    """Change the data's role on disk, while none of the replicas runs."""
    history = record.history
    if state.is_done:
        return _after_transition(inputs, record)
    if state.is_gathered and history.replacement:
        return RecordChange(record.with_history(replace(history, replacement=None)))
    if state.comparison and history.divergence.common:
        return divergence.after_comparison(inputs, record, state.comparison)
    target = record.peer if record.role == "demoting" else ""
    move: MoveState = "starting" if record.peer and record.role == "promoting" else ""
    was_in_use = record.role == "demoting" or history.is_chosen
    is_safe = inputs.local.is_stopped or not (was_in_use or inputs.local.is_running)
    if history.divergence.common and (inputs.is_podman_failing or inputs.is_store_failing):
        is_safe = False  # the comparison would fail, and unchanged data would be set aside
    return UnitDecision(
        order=_order(inputs, record, has_failed=has_failed) if is_safe else None,
        stop="preparing its volumes",
        hand_to=target,
        move="handed-over" if target else move,
        target=target,
    )


def _order(inputs: UnitInput, record: UnitRecord, *, has_failed: bool) -> Order:
    snapshot = record.snapshot
    history = record.history
    if history.divergence.common:
        return CompareOrder(history.divergence.common, history.marker)
    if history.replacement:
        return GatherOrder(history.replacement, history.classified_cause)
    if snapshot and record.role == "promoting":
        return PromoteOrder(snapshot, history.classified_cause, is_staged=history.is_staged)
    if snapshot and record.role == "diverging":
        return DivergeOrder(snapshot, history.classified_cause)
    if snapshot and has_failed and _is_in_use_elsewhere(inputs, snapshot.position):
        return DiscardOrder(snapshot)  # unlike a demotion, it needs no free disk space
    return DemoteOrder(snapshot, history.classified_cause)


def _is_in_use_elsewhere(inputs: UnitInput, position: Position) -> bool:
    """Return whether a neighbour has started from this snapshot, and will not send it back."""
    target = inputs.primary
    return target is not None and target.notice.is_settled and target.notice.parent == position


def _after_transition(inputs: UnitInput, record: UnitRecord) -> RecordChange:
    if record.role == "promoting":
        new = replace(record, role="primary", snapshot=None, return_reason="")
        new = new.with_divergence(is_replaced=False)
        if record.return_reason:
            return primary.record_failure(inputs, new, record.peer, record.return_reason)
        return RecordChange(new)
    copy = UnitRecord(unit=record.unit, role="copy", history=History(is_linked=True))
    if record.role == "demoting" and record.snapshot and not record.peer:  # it was unchanged
        return RecordChange(copy.with_history(replace(record.history, marker="")))
    if record.role == "demoting" and record.snapshot:
        has_moved = not lost_target.has_lost_peer(inputs, record)
        copy = copy.with_history(replace(copy.history, shutdown=record.history.shutdown))
        return RecordChange(replace(copy, peer=record.peer, has_moved=has_moved))
    if inputs.leader:  # the program copies the leader's data into empty volumes
        return RecordChange(None)
    # Without a record, the replicas would look like new ones, and could start empty.
    return RecordChange(copy if inputs.settings and inputs.local.is_assigned else None)
