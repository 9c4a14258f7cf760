"""Lets replicated data fail over if the target of its move is lost before its first sync.

That *target* is chosen by a move or a drain, or is the device on which the parts of a group join.

Invariant: a device disregards the target's claim to newer data only if the possible loss is no
more than in an ordinary failover. Claims of all other devices still count (`outdated`).

- A part that was never released is current if its device saw the owner without the data until
  contact was lost, and has been neither isolated nor stopped since.
- A copy lacks only the writes since its last sync with that device, although a move or a join has
  raised the generation there. ``max_lag`` limits that time. A released original becomes such a
  copy. After a move, only the source's copy qualifies, because the others lack the last sync.

These observations are not stored, so after a restart the source waits for an operator.
"""

from math import inf

from msgspec import Struct
from msgspec.structs import replace

from node.replication.model.inputs import UnitInput
from node.replication.model.notices import Notice, device_hash
from node.replication.model.records import UnitRecord
from node.replication.rules.sides import MAX_STEP_INTERVAL


class OwnerWatch(Struct):
    """Tracks which neighbours this primary last saw without primary data of their own."""

    _without_original: frozenset[str] = frozenset()
    _observed_at: float = inf
    _stale_until: float = -inf
    """After a hang, the neighbours' notices are out of date at first."""

    def observe(self, inputs: UnitInput, record: UnitRecord) -> None:
        if inputs.now > self._observed_at + MAX_STEP_INTERVAL:
            self._stale_until = inputs.now + MAX_STEP_INTERVAL
        self._observed_at = inputs.now
        is_blind = inputs.is_isolated or inputs.now < self._stale_until
        if is_blind or record.role != "primary" or record.history.newer_on:
            self._without_original = frozenset()
            return
        holders = {e.device for e in inputs.peers if e.notice.role in {"primary", "released"}}
        self._without_original = (self._without_original | inputs.in_contact) - holders

    def is_lost_without_data(self, inputs: UnitInput, record: UnitRecord) -> bool:
        """Return whether the group's owner was lost before it received this part of the data."""
        if not inputs.is_part or inputs.failover == "none" or inputs.local.is_running:
            return False
        absent = {*record.history.later_owners} - inputs.reachable
        is_newest = not (record.history.newer_on or inputs.primary)
        is_known = len(absent) == 1 and absent <= self._without_original
        is_settled = absent.issuperset({*record.history.later_owners} - inputs.in_contact)
        return is_newest and is_known and is_settled


def has_lost_peer(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether the other device of the last sync is unreachable, and failover applies."""
    can_fail_over = inputs.is_part or (inputs.settings is not None and inputs.failover != "none")
    return can_fail_over and bool(record.peer) and record.peer not in inputs.reachable


def is_released_to_lost_owner(inputs: UnitInput, source: Notice) -> bool:
    """Return whether a neighbour has handed replicated data over to an owner that is now lost."""
    is_lost = inputs.settings is not None and inputs.owner not in {"", inputs.me, *inputs.reachable}
    return is_lost and source.role == "released" and source.peer == device_hash(inputs.owner)


def without_peer(inputs: UnitInput, record: UnitRecord) -> tuple[UnitInput, UnitRecord]:
    """Return a copy's input and record, without the lost neighbour's claims to newer data."""
    later = tuple(each for each in record.history.later_owners if each != record.peer)
    history = replace(record.history, later_owners=later)
    if history.newer_on == record.peer:
        history = replace(history, newer_on="", newer_generation=0)
    record = replace(record, history=history, has_moved=False)
    peers = tuple(each for each in inputs.peers if each.device != record.peer)
    return replace(inputs, record=record, peers=peers), record
