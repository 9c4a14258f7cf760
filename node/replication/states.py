"""What a device remembers about a unit while its role stays the same."""

from typing import assert_never

from msgspec import Struct

from node.replication.orders import CompareOrder, GatherOrder, Order, OrderResult, RoleOrder
from node.replication.primary import PrimaryRules
from node.replication.records import Role, UnitRecord
from node.replication.standby import StandbyRules
from node.replication.standbys import StandbySchedule


class NoData(Struct, tag="none"):
    """The device has no record of the unit."""


class Released(Struct, tag="released"):
    """The original waits for the target of its move."""

    target_seen_at: float


class Transition(Struct, tag="transition"):
    """The data changes its role on disk."""

    role: Role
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


def state_for(record: UnitRecord | None, state: UnitState, now: float) -> UnitState:
    """Return ``state`` if it belongs to the record's role, or else that role's initial state."""
    if record is None:
        return state if isinstance(state, NoData) else NoData()
    match record.role:
        case "primary":
            if isinstance(state, PrimaryRules):
                return state
            return PrimaryRules(schedule=StandbySchedule(now, record.standbys), since=now)
        case "released":
            return state if isinstance(state, Released) else Released(now)
        case "copy":
            return state if isinstance(state, StandbyRules) else StandbyRules()
        case "promoting" | "demoting" | "diverging":
            is_same = isinstance(state, Transition) and state.role == record.role
            return state if is_same else Transition(record.role)
        case _:
            assert_never(record.role)
