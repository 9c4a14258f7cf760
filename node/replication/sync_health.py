"""Tracks whether this daemon's syncs work, for the health gate of an upgrade."""

import math

from msgspec import Struct, field

from node.replication.inputs import UnitInput
from node.replication.notices import device_hash
from node.replication.orders import Order, OrderResult, ReceiveOrder, SendOrder

TRIAL_SYNC_INTERVAL = 20.0
"""The most seconds between syncs to a standby in a downtime, as its upgrade trial may await one."""
LONG_SYNC = 60.0
"""Seconds after which a running sync counts as working: a large volume may outlast the trial."""


class SyncHealth(Struct):
    """When each unit's running sync began, and when its last one succeeded."""

    _began_at: dict[str, float] = field(default_factory=dict)
    _succeeded_at: dict[str, float] = field(default_factory=dict)

    def begin(self, unit_id: str, order: Order, now: float) -> None:
        if isinstance(order, ReceiveOrder) or (isinstance(order, SendOrder) and not order.local):
            self._began_at[unit_id] = now

    def finish(self, unit_id: str, result: OrderResult, now: float) -> None:
        was_sync = self._began_at.pop(unit_id, None) is not None
        if was_sync and result.taken_at is not None and not result.problem:
            self._succeeded_at[unit_id] = now

    def is_working(self, inputs: UnitInput, now: float) -> bool:
        limit = inputs.settings.lag_limit if inputs.settings else 0.0
        is_recent = now - self._succeeded_at.get(inputs.unit.id, -math.inf) <= limit
        return is_recent or now - self._began_at.get(inputs.unit.id, now) >= LONG_SYNC


def expects_sync(inputs: UnitInput, *, may_have_old_primary: bool) -> bool:
    """Return whether a unit has a reachable primary or standby to sync with during a trial."""
    record = inputs.record
    primary = inputs.primary
    if record is None or inputs.settings is None:
        return False
    if record.role == "primary":
        return not inputs.reachable.isdisjoint(record.standbys)
    if may_have_old_primary and inputs.settings.every > TRIAL_SYNC_INTERVAL:
        return False
    return primary is not None and device_hash(inputs.me) in primary.notice.standbys
