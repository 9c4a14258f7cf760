"""What a device remembers about a unit while its role stays the same."""

from typing import assert_never

from msgspec import Struct

from node.replication.model.inputs import UnitInput
from node.replication.model.models import Snapshot
from node.replication.model.orders import CompareOrder, GatherOrder, Order, OrderResult, RoleOrder
from node.replication.model.records import Role, UnitRecord
from node.replication.rules.primary import PrimaryRules, is_outranked_by_rival
from node.replication.rules.standby import StandbyRules
from node.replication.rules.standbys import StandbySchedule


class NoData(Struct, tag="none"):
    """The device has no record of the unit."""


class Released(Struct, tag="released"):
    """The original waits for the target of its move."""

    target_seen_at: float


class Transition(Struct, tag="transition"):
    """The data changes its role on disk."""

    role: Role
    promoted_copy: Snapshot | None = None
    """The copy that becomes the original, unless an operator chose it."""
    is_done: bool = False
    is_gathered: bool = False
    """Whether the volumes of a `Replacement` have been staged."""
    comparison: OrderResult | None = None
    """The result of a `CompareOrder`. If it has failed, the volumes count as changed."""

    def finish(self, order: Order, result: OrderResult) -> None:
        """Record the end of an order."""
        if isinstance(order, CompareOrder):
            self.comparison = result
        elif isinstance(order, GatherOrder):
            self.is_gathered = not result.problem
        elif isinstance(order, RoleOrder):
            self.is_done = not result.problem


UnitState = NoData | PrimaryRules | Released | StandbyRules | Transition


def is_in_handover(record: UnitRecord, state: UnitState | None, inputs: UnitInput | None) -> bool:
    """Return whether a move, failover or promotion may drop a write to a unit's volumes here.

    ``state`` and ``inputs`` are None until the unit's first decision.
    """
    if record.role == "copy":
        return record.has_moved
    if record.role != "primary":
        return True
    is_moving = isinstance(state, PrimaryRules) and state.move is not None
    return is_moving or (inputs is not None and is_outranked_by_rival(inputs, record))


def state_for(record: UnitRecord | None, state: UnitState, now: float) -> UnitState:
    """Return ``state`` if it belongs to the record's role, or else that role's initial state."""
    if record is None:
        return state if isinstance(state, NoData) else NoData()
    match record.role:
        case "primary":
            if isinstance(state, PrimaryRules):
                return state
            return PrimaryRules(
                schedule=StandbySchedule(now, record.standbys),
                since=now,
                unused_copy=state.promoted_copy if isinstance(state, Transition) else None,
            )
        case "released":
            return state if isinstance(state, Released) else Released(now)
        case "copy":
            return state if isinstance(state, StandbyRules) else StandbyRules()
        case "promoting" | "demoting" | "diverging":
            is_same = isinstance(state, Transition) and state.role == record.role
            is_takeover = record.role == "promoting" and not record.history.is_chosen
            copy = record.snapshot if is_takeover and isinstance(state, StandbyRules) else None
            return state if is_same else Transition(record.role, copy)
        case _:
            assert_never(record.role)
