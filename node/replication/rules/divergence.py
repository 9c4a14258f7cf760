"""Classifies the data of a former primary after another device has become the primary.

* *Unchanged*: nothing was written since the sync from which the new primary started. The data
  becomes a standby's copy.
* A *tail*: the data has only the extra writes that an automatic takeover is allowed to lose.
* *Replaced*: like a tail, but an operator made the promotion. It is never removed automatically.
* A *fork*: anything else, including data of which too little is known.

Data counts as a tail only if two conditions hold. The new primary must gossip the `Takeover` by
which it got the data. The former primary must have stored ``is_fork = False``, which it keeps up to
date while it runs.
"""

from math import ceil

from msgspec import Struct
from msgspec.structs import replace

from edge.model.replication import Replicate
from node.containers.set_aside import Tail
from node.lease.copy_notes import CopyList
from node.replication.model.inputs import PeerData, RecordChange, UnitInput
from node.replication.model.lineage import Lineage, Position, Takeover, epoch_hash
from node.replication.model.models import Snapshot
from node.replication.model.orders import OrderResult, SyncOffer
from node.replication.model.records import Divergence, History, UnitRecord
from node.replication.rules.standbys import StandbySchedule

MAX_TAKEOVERS = 6
"""The takeovers that fit into a gossip entry. A device that missed more returns with a fork."""
REJOIN_GRACE = 30.0
"""Seconds that a device gets to find its successor and stop, after its link returns."""
REPLACED = "current until an operator promoted another version"


class ForkDetector(Struct):
    """Detects when a primary's data becomes a fork: it has more writes than a takeover may lose."""

    wake_at: float | None = None
    _has_majority: bool = False
    _alone_since: float = float("-inf")
    _unplugged_at: float = float("-inf")
    _exposed_at: float = float("-inf")
    """When the replicas last ran while another device may have run them too."""
    _unsynced_for: float = 0.0
    """The seconds for which the replicas have run since the last sync."""
    _running_at: float | None = None

    def observe(
        self, inputs: UnitInput, record: UnitRecord, schedule: StandbySchedule
    ) -> UnitRecord:
        """Return the unit's record with the flag ``is_fork`` brought up to date.

        The flag means that if a standby took over now, the data here would be a fork and not just a
        tail. It is set if the replicas have run too long without a sync, or may also be running on
        another device. The next successful sync clears it.
        """
        if (settings := inputs.settings) is None:
            self.wake_at = None
            return record.with_divergence(is_fork=True) if inputs.local.is_running else record
        has_successor = inputs.primary is not None and inputs.primary.is_successor
        if inputs.is_store_failing or has_successor:
            # Such replicas cannot write, or have lost their clients to the successor.
            self._running_at = self.wake_at = None
            return record
        return self._observe_writes(inputs, record, schedule, settings)

    def _observe_writes(
        self, inputs: UnitInput, record: UnitRecord, schedule: StandbySchedule, settings: Replicate
    ) -> UnitRecord:
        now = inputs.now
        synced_at = schedule.newest_sync_at(record.standbys)
        if self._running_at is not None:
            self._unsynced_for += now - self._running_at
        self._unsynced_for = min(self._unsynced_for, now - synced_at)
        self._running_at = now if inputs.local.is_running else None
        if self._is_exposed(inputs, settings.failover_after):
            self._exposed_at = now
            return record.with_divergence(is_fork=True)
        if self._unsynced_for > settings.lag_limit:
            return record.with_divergence(is_fork=True)
        is_undisputed = inputs.primary is None and inputs.reachable <= inputs.in_contact
        if not is_undisputed:
            return record
        if synced_at > self._exposed_at:
            return record.with_divergence(is_fork=False)
        schedule.expedite(self._exposed_at)  # until then, the next failure would leave a fork
        return record

    def _is_exposed(self, inputs: UnitInput, failover_after: float) -> bool:
        """Return whether clients may be writing both here and on a device that has taken over."""
        now = inputs.now
        has_majority = 2 * (len(inputs.reachable) + 1) > len(inputs.names)
        if self._has_majority and not has_majority:
            self._alone_since = now - max((e.tolerated_for for e in inputs.peers), default=0.0)
        self._has_majority = has_majority
        if not inputs.has_link:
            self._unplugged_at = now
        self.wake_at = None
        is_rejoining = now < self._unplugged_at + REJOIN_GRACE
        if inputs.failover != "available" or not inputs.local.is_running or is_rejoining:
            return False
        if inputs.primary and inputs.primary.notice.is_running:
            return True
        if has_majority or not inputs.has_met_peers:
            return False
        if now < self._alone_since + failover_after:
            self.wake_at = self._alone_since + failover_after
        return self.wake_at is None


def note_current_copies(record: UnitRecord, copies: CopyList) -> UnitRecord:
    """Return the primary's record with ``min_rank`` set to the oldest of the current ``copies``.

    If a standby takes over from an older copy, the data here counts as a fork. For example, n2 is
    cut off and takes over, while this primary goes on syncing to n3. The last sync is recent, but
    n2 lacks many writes. They would otherwise count as a tail, which can be removed automatically.
    """
    if not copies.current:
        return record
    return record.with_divergence(min_rank=min(each.min_rank for each in copies.current))


def note_standby_change(inputs: UnitInput, old: UnitRecord, change: RecordChange) -> RecordChange:
    """Return a standby's record change, with the details added that classify diverged data.

    If the change sets the copy aside, the copy is marked as a fork or as replaced by an operator.
    If the change promotes the copy, this takeover is added to those in the ``old`` record. The
    former primary uses that entry to tell whether its own data is a tail or a fork.
    """
    new = change.record
    if new is None or new.role != "promoting" or new.snapshot is None:
        return note_diverging_copy(
            change, inputs.primary.details.takeovers if inputs.primary else ()
        )
    takeovers = old.history.divergence.takeovers
    if change.lag is not None:
        takeover = describe_takeover(new.snapshot, ceil(change.lag))
        takeovers = (*takeovers, takeover)[-MAX_TAKEOVERS:]
    new = new.with_divergence(takeovers=takeovers, is_fork=inputs.settings is None)
    return replace(change, record=new)


def describe_takeover(copy: Snapshot, lag: int | None = None) -> Takeover:
    epoch = epoch_hash(copy.lineage.generation, copy.lineage.epoch)
    return Takeover(epoch, copy.sync, lag, max(0, int(copy.taken_at)))


def note_offer(change: RecordChange, offer: SyncOffer) -> RecordChange:
    """Return a standby's record change, with the past takeovers from a primary's sync offer.

    If the standby keeps its copy, it stores that list of takeovers. If it sets the copy aside, the
    list decides whether the copy is a fork or was replaced by an operator.
    """
    record = change.record
    if record and record.role == "copy":
        return replace(change, record=record.with_divergence(takeovers=offer.takeovers))
    return note_diverging_copy(change, offer.takeovers)


def note_diverging_copy(change: RecordChange, takeovers: tuple[Takeover, ...]) -> RecordChange:
    """If a record change sets a standby's copy aside, return it with the cause filled in.

    The cause is ``replaced`` if the primary's ``takeovers`` show that an operator promoted other
    data in place of this copy's. Otherwise it is ``fork``. Any other change is returned as it is.
    """
    record = change.record
    if record is None or record.role != "diverging" or record.snapshot is None:
        return change
    lineage = record.snapshot.lineage
    if Takeover(epoch_hash(lineage.generation, lineage.epoch)) not in takeovers:
        return replace(change, cause="fork")
    return replace(change, record=record.with_divergence(is_replaced=True), cause="replaced")


def find_takeover(
    lineage: Lineage, sync: int, winner: PeerData
) -> tuple[Takeover, Position] | None:
    """Find the takeover in which the new primary, ``winner``, started from this device's data.

    Return that takeover, and the last sync that both devices have. ``lineage`` and ``sync``
    describe the data on this device. Return None if the new primary gossips no such takeover, or if
    this device's disk was restored from a backup that lacks that sync.
    """
    epochs = (*(each.epoch for each in lineage.ancestors), lineage.epoch)
    by_hash = {epoch_hash(lineage.generation, each): each for each in epochs}
    for takeover in winner.details.takeovers:
        if takeover.epoch in by_hash and takeover.sync:
            position = Position(by_hash[takeover.epoch], takeover.sync)
            if lineage.descends_from(position, sync):
                return takeover, position
    return None


def demote_replaced(inputs: UnitInput, record: UnitRecord) -> RecordChange:
    """Return the record change that sets this primary's data aside after an operator's promotion.

    The operator has promoted another version of the data, so this one is not reported as a fork.
    """
    return demote_copy(inputs, record, REPLACED)


def demote_copy(inputs: UnitInput, record: UnitRecord, reason: str) -> RecordChange:
    """Return the change that sets this device's volumes aside until an operator removes them.

    They are marked as *replaced*, so they are not reported as a fork.
    """
    new = _new_demoting_record(inputs, record, reason)
    return _set_aside(new.with_divergence(is_replaced=True))


def demote_unused(record: UnitRecord, copy: Snapshot, winner: PeerData) -> RecordChange:
    """Return the record change that turns a just-promoted original back into a standby's copy.

    No replica has run on the data, so it still equals the snapshot ``copy``. ``winner`` is the
    neighbour that stays the primary.
    """
    history = History(
        is_linked=True, newer_on=winner.device, newer_generation=winner.notice.generation
    )
    new = UnitRecord(unit=record.unit, role="demoting", snapshot=copy, history=history)
    text = "nothing has run on the promoted data, so it becomes a copy again"
    return RecordChange(new, text, cause="unchanged")


def demote_loser(inputs: UnitInput, record: UnitRecord, winner: PeerData) -> RecordChange | None:
    """Return the record change that demotes this primary, as the neighbour ``winner`` took over.

    If the two have a sync in common, the volumes are next compared with that sync. Otherwise they
    are set aside as diverged. Return None to wait while the neighbour's gossip about its takeovers
    may still arrive.
    """
    history = record.history
    lineage = record.lineage
    reason = (
        f"the original on {inputs.name(inputs.me)} until {inputs.name(winner.device)} took over"
    )
    if history.vanished:
        reason += ", after files had vanished"
        return _set_aside(_new_demoting_record(inputs, record, reason))
    new = _new_demoting_record(inputs, record, reason)
    if (match := find_takeover(lineage, record.sync, winner)) is None:
        is_known = winner.device in inputs.heard or inputs.settings is None
        return _set_aside(new) if is_known else None
    takeover, position = match
    common = Snapshot(
        unit=record.unit,
        volumes=(),
        lineage=lineage.rewind(position.epoch),
        sync=position.sync,
        marks=history.marks,
    )
    tail = None
    is_recent = common.rank >= history.divergence.min_rank
    is_within_limit = is_recent and not history.divergence.is_fork
    is_replaced = is_within_limit and takeover.lag is None
    if is_within_limit and takeover.lag is not None:
        tail = Tail(new.history.cause.group, inputs.next_tail, takeover.lag, takeover.taken_at)
    history = replace(
        new.history,
        marker=history.marker,
        newer_on=winner.device,
        newer_generation=winner.notice.generation,
        divergence=Divergence(common=common, tail=tail, is_replaced=is_replaced),
    )
    return RecordChange(new.with_history(history))


def after_comparison(inputs: UnitInput, record: UnitRecord, result: OrderResult) -> RecordChange:
    """Return the record change that follows the comparison of a former primary's volumes.

    ``result`` says whether they still equal the sync from which the new primary started. If so,
    they become a standby's copy. Otherwise they are set aside as diverged.
    """
    if (unchanged := result.snapshot) is None:
        # Without a lease, containers keep writing while the daemon is down and cannot set the fork
        # flag.
        settings = inputs.settings if inputs.failover != "strict" else None
        # A write that has waited for a hung disk is dated to the end of the sickness.
        was_sick = inputs.primary is not None and inputs.primary.is_successor
        if settings and result.unsynced_for > settings.lag_limit and not was_sick:
            record = record.with_divergence(tail=None, is_replaced=False)
        return _set_aside(record.with_divergence(common=None))
    record = record.with_divergence(common=None, tail=None, is_replaced=False)
    new = replace(record, snapshot=unchanged)
    text = "the takeover lost no writes, so the data here becomes a copy"
    return RecordChange(new, text, cause="unchanged")


def _new_demoting_record(inputs: UnitInput, record: UnitRecord, reason: str) -> UnitRecord:
    history = History(is_linked=True, cause=inputs.cause(reason))
    return UnitRecord(unit=record.unit, role="demoting", history=history)


def _set_aside(record: UnitRecord) -> RecordChange:
    cause = record.history.classified_cause
    text = f"the data here is kept as diverged: it was {cause.reason}"
    if cause.tail:
        text += f"; it is a tail, with the last {cause.tail.lag} s before contact was lost"
        text += " and any later writes"
        return RecordChange(record, text, cause="tail")
    return RecordChange(record, text, cause="replaced" if cause.is_replaced else "fork")
