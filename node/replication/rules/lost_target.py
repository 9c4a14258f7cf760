"""Lets replicated data fail over if a device dies just after the data was moved to it.

That device is the move's *target*. The data moved there for an operator's move, for a drain, or
because an update formed a ``together`` group. Until the target's first sync, the usual rules treat
every other copy as outdated, so the replicas would stay down.

Invariant: a device ignores the lost target's newer data only if that loses no more writes than an
ordinary failover. Newer data on any other device still counts (`outdated`). There are two cases:

* Volumes that were never sent to the target are still current. To be sure of that, their device
  must have watched the target until it failed, and stayed running and connected since.
* A copy lacks only the writes since its last sync with the target, and may be used if that time is
  within ``max_lag``. After a move, only the data on the move's source qualifies, because the other
  copies lack the move's last sync.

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
    """Tracks the neighbours that were not primaries of the unit when this primary last saw them.

    If such a neighbour fails, it cannot have newer data than this device.
    """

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
        """Return whether these volumes are still current, because their destination has died.

        An update was bringing a ``together`` group's volumes onto one device. That device must be
        unreachable now, and must last have been seen without these volumes.
        """
        if not inputs.is_part or inputs.failover == "none" or inputs.local.is_running:
            return False
        absent = {*record.history.later_owners} - inputs.reachable
        is_newest = not (record.history.newer_on or inputs.primary)
        is_known = len(absent) == 1 and absent <= self._without_original
        is_settled = absent.issuperset({*record.history.later_owners} - inputs.in_contact)
        return is_newest and is_known and is_settled


def has_lost_peer(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether a unit that can fail over has lost the device it last exchanged data with.

    That device is ``record.peer``: the sender of this device's copy, or the other end of a move.
    """
    can_fail_over = inputs.is_part or (inputs.settings is not None and inputs.failover != "none")
    return can_fail_over and bool(record.peer) and record.peer not in inputs.reachable


def is_released_to_lost_owner(inputs: UnitInput, source: Notice) -> bool:
    """Return whether a neighbour has moved replicated data to a device that is now unreachable.

    ``source`` is that neighbour's gossip. The unreachable device must be the replicas' owner.
    """
    is_lost = inputs.settings is not None and inputs.owner not in {"", inputs.me, *inputs.reachable}
    return is_lost and source.role == "released" and source.peer == device_hash(inputs.owner)


def without_peer(inputs: UnitInput, record: UnitRecord) -> tuple[UnitInput, UnitRecord]:
    """Return the unit's input and record with all evidence of newer data on a lost device removed.

    That device is ``record.peer``, to which the data had just moved. With the results, the usual
    rules no longer treat the data here as outdated.
    """
    later = tuple(each for each in record.history.later_owners if each != record.peer)
    history = replace(record.history, later_owners=later)
    if history.newer_on == record.peer:
        history = replace(history, newer_on="", newer_generation=0)
    record = replace(record, history=history, has_moved=False)
    peers = tuple(each for each in inputs.peers if each.device != record.peer)
    return replace(inputs, record=record, peers=peers), record
