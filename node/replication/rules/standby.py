"""The rules for a device that has a copy of a unit, or has its replicas but no data.

A copy is promoted to the original in three cases:

* The primary has handed the data to this device in a planned move.
* An operator promotes it.
* The primary has been lost for ``failover_after``, and no intact, reachable copy is newer. The copy
  must not be outdated or `outlived`, nor lack more than ``max_lag`` seconds of writes.

In the last case, ``strict`` replicas must also have their lease. Otherwise the returning primary's
data could be set aside in favour of a copy on which nothing ever started.
"""

from math import ceil

from msgspec import Struct
from msgspec.structs import replace

from edge.model.replication import Replicate, TakeoverStatus
from node.replication.model import restore_points
from node.replication.model.inputs import PeerData, RecordChange, UnitDecision, UnitInput
from node.replication.model.lineage import Lineage
from node.replication.model.models import Snapshot
from node.replication.model.notices import device_hash
from node.replication.model.orders import (
    DeleteOrder,
    InspectOrder,
    Order,
    OrderResult,
    ReceiveOrder,
    SyncOffer,
)
from node.replication.model.records import History, UnitRecord
from node.replication.rules import (
    copy_lists,
    copy_verdicts,
    lost_target,
    outdated,
    outlived,
    restoring,
    retired_copies,
    waiting,
)
from node.replication.rules.waiting import CHECKING, OriginalTracker

ASSIGNMENT_TIMEOUT = 20.0
"""Seconds for which the target of a move waits for the hub, while the replicas run nowhere."""
UNUSED_COPY_DELAY = 2.0
"""Seconds after a sync in which a copy is not deleted, because the sender's gossip may lag."""
SWITCHED_COPY_DELAY = 10.0
"""Seconds after a layout switch in which no copy is deleted, because the primary may just fail."""
CLOCK_RECHECK_INTERVAL = 30.0


class StandbyRules(Struct, kw_only=True, tag="copy"):
    """What a device knows about its copy, since the daemon started."""

    copy: Snapshot | None = None
    taken_at: float | None = None
    """When the copy's data was current, in seconds since boot; None if that is unknown."""
    is_inspected: bool = False
    is_deleted: bool = False
    has_synced: bool = False
    _inspected_at: float = 0.0
    _is_rechecked: bool = False
    """Whether the copy has been inspected again since the original was lost."""
    _received_at: float = 0.0
    _kept_until: float = 0.0
    _return_reason: str = ""
    _offered_at: float | None = None

    @property
    def is_ready(self) -> bool:
        return self.is_inspected and not self.is_deleted

    def age(self, now: float) -> float | None:
        """Return the seconds since the copy was current, if that is known."""
        return None if self.copy is None or self.taken_at is None else max(0.0, now - self.taken_at)

    def lag(self, original: OriginalTracker, inputs: UnitInput) -> float:
        """Return the most seconds of writes that the copy lacks."""
        now = inputs.now
        age = self.age(now if original.writes_ended_at is None else original.writes_ended_at)
        lag = float("inf") if age is None else age
        is_measured = self.taken_at is not None and self.taken_at >= now - inputs.uptime
        return copy_lists.corrected_lag(inputs, self.copy, lag, is_measured=is_measured)

    def step(
        self, inputs: UnitInput, record: UnitRecord, original: OriginalTracker
    ) -> RecordChange | UnitDecision:
        """Decide about a unit whose role is ``copy``."""
        if inputs.is_switching:
            self._kept_until = inputs.now + SWITCHED_COPY_DELAY
        if self._needs_inspection(inputs, original):
            order = InspectOrder(record.history.regrouping)
            return UnitDecision(order=order, wait="checking its copy")
        if change := self._update_record(inputs, record):
            return change
        if record.history.is_retired:
            return retired_copies.decide(inputs, self.copy, original)
        if inputs.settings and self.copy and self.copy.position == original.released:
            self.taken_at = None if self.copy.is_damaged else original.held_at
        if self.copy and (result := self._step_complete(inputs, record, original, self.copy)):
            return result
        decision = self._wait(*self._takeover_view(inputs, record, original), original)
        is_abandoned = self.copy is None and restoring.may_restore(inputs)
        if is_abandoned or self._is_unneeded(inputs, record):
            return replace(decision, order=DeleteOrder())
        is_needed = inputs.settings or self.copy or record.has_moved or original.lost_at is None
        return decision if is_needed or not inputs.has_met_peers else UnitDecision()

    def finish(self, inputs: UnitInput, order: Order, result: OrderResult) -> None:
        """Record the end of an order."""
        if isinstance(order, ReceiveOrder):
            self.is_inspected = False  # a failed sync may have been committed, or be half applied
            self._received_at = inputs.now
        if result.problem:
            return
        if isinstance(order, DeleteOrder):
            self.copy = None
            self.is_deleted = True
            return
        self.has_synced |= isinstance(order, ReceiveOrder) and result.taken_at is not None
        new = result.snapshot
        is_same = new and self.copy and new.position == self.copy.position and not new.is_damaged
        times = (result.taken_at, self.taken_at if is_same else None)
        self.taken_at = max((each for each in times if each is not None), default=None)
        self.copy = new
        self.is_inspected = True
        self._inspected_at = inputs.now

    def admit(self, inputs: UnitInput, sender: str, offer: SyncOffer) -> RecordChange | str:
        """Return the record with which a sync is received, or why it is refused for now."""
        copy = self.copy
        new = offer.snapshot
        self._return_reason = offer.return_reason
        if copy is None:
            return accept_sync(inputs.record, sender, offer)
        if new.lineage.descends_from(copy.position, new.sync):
            if {each.name for each in copy.volumes}.intersection(new.missing_volumes(inputs.unit)):
                return f"does not have this revision of {inputs.unit.deployment} yet"
            return accept_sync(inputs.record, sender, offer, has_copy=True)
        if inputs.settings and new.lineage.generation <= copy.lineage.generation:
            return "has a newer copy of the data"
        return copy_verdicts.diverge(
            inputs, copy, f"a copy with writes that {inputs.name(sender)} lacked"
        )

    def _needs_inspection(self, inputs: UnitInput, original: OriginalTracker) -> bool:
        is_due = inputs.now >= original.takeover_at(inputs)
        if not inputs.is_busy:
            is_undated = self.copy and self.taken_at is None and original.lost_at is not None
            if is_undated and inputs.now >= self._inspected_at + CLOCK_RECHECK_INTERVAL:
                self.is_inspected = False  # the clock may have been set by now
            if is_due and not self._is_rechecked:
                self.is_inspected = False  # the copy may have been deleted since the last sync
        self._is_rechecked = is_due and (self._is_rechecked or not self.is_inspected)
        return not self.is_inspected

    def _update_record(self, inputs: UnitInput, record: UnitRecord) -> RecordChange | None:
        if self.is_deleted:
            return RecordChange(None)
        history = record.history
        if self.copy and inputs.settings:
            history = outdated.learn_as_copy(inputs, record, self.copy)
        new = replace(
            record,
            unit=self.copy.unit
            if self.copy and self.copy.unit.id == record.unit.id
            else record.unit,
            has_moved=record.has_moved and inputs.local.is_assigned,
            history=replace(history, regrouping=None),
        )
        return RecordChange(new) if new != record else None

    def _step_complete(
        self, inputs: UnitInput, record: UnitRecord, original: OriginalTracker, copy: Snapshot
    ) -> RecordChange | UnitDecision | None:
        if source := released_source(inputs, record, copy):
            return self._accept_release(inputs, record, source, copy)
        self._offered_at = None
        lag = self.lag(original, inputs)
        is_fresh = lag <= (inputs.settings or Replicate()).max_lag
        view = self._takeover_view(inputs, record, original)
        if is_fresh and original.is_takeover_due(inputs) and _may_take_over(*view, copy):
            text = f"taking over from a copy that lacks at most the last {lag:.1f} s of writes"
            text += " before contact was lost, and any later ones"
            new = promotion(inputs, record, copy)
            if copy.position == original.released and not record.history.newer_on:
                generation = new.lineage.generation + 1  # the target may have promoted unseen
                new = replace(new, lineage=replace(new.lineage, generation=generation))
            if not (original.holder or copy.marks.is_updating):  # both devices lost power
                new = new.with_history(replace(new.history, finished=copy.marks.applied))
            new = _with_takeover(new, original.holder or record.peer, copy, lag)
            return RecordChange(new, text, lag)
        return copy_verdicts.diverge_on_verdict(inputs, copy)

    def _takeover_view(
        self, inputs: UnitInput, record: UnitRecord, original: OriginalTracker
    ) -> tuple[UnitInput, UnitRecord]:
        """Return the input and the record with which to check whether the copy is outdated.

        Normally these are ``inputs`` and ``record`` unchanged. The exception is data that had just
        moved to a device that then died. If this copy lacks at most ``max_lag`` seconds of that
        device's writes, the evidence of its newer data is removed, so that the copy may be
        promoted.
        """
        if original.writes_ended_at is None or not lost_target.has_lost_peer(inputs, record):
            return inputs, record
        if not (inputs.is_part or (self.copy and self.copy.position == original.released)):
            return inputs, record
        age = self.age(original.writes_ended_at)
        if age is None or age > (inputs.settings or Replicate()).max_lag:
            return inputs, record
        return lost_target.without_peer(inputs, record)

    def _accept_release(
        self, inputs: UnitInput, record: UnitRecord, source: PeerData, copy: Snapshot
    ) -> RecordChange | UnitDecision:
        name = inputs.name(source.device)
        if inputs.local.is_fully_assigned and not copy.is_damaged:
            new = replace(
                promotion(inputs, record, copy, has_all_writes=True),
                peer=source.device,
                may_return=source.notice.may_return,
                return_reason=self._return_reason,
            )
            return RecordChange(new, f"data moved here from {name}, with all of its writes")
        self._offered_at = self._offered_at or inputs.now
        if source.is_present and inputs.now >= self._offered_at + ASSIGNMENT_TIMEOUT:
            return RecordChange(replace(record, declined=copy.sync))
        return UnitDecision(wait=f"moving here from {name} with its data")

    def _is_unneeded(self, inputs: UnitInput, record: UnitRecord) -> bool:
        """Return whether the primary has all of the copy's history, and enough other copies."""
        primary = inputs.primary
        me = device_hash(inputs.me)
        if primary is None or not primary.notice.is_settled or me in primary.notice.standbys:
            return False
        if (
            record.has_moved
            or inputs.now < self._kept_until
            or (self.copy and _may_be_assigned_late(inputs, self.copy, primary))
            or (inputs.local.is_assigned and not waiting.starts_empty(inputs))
            or inputs.now < self._received_at + UNUSED_COPY_DELAY
        ):
            return False
        if self.copy is None:
            return True
        # The other standbys may have no restore point of an update that this copy has missed.
        is_point = inputs.settings and 0 < self.copy.marks.applied < primary.notice.revision
        if is_point and inputs.now < self._received_at + restore_points.MAX_AGE:
            return False
        return copy_verdicts.is_contained_in_original(inputs, self.copy)

    def _wait(
        self, inputs: UnitInput, record: UnitRecord, original: OriginalTracker
    ) -> UnitDecision:
        lag = self.lag(original, inputs)
        history = record.history
        decision = waiting.wait_for_data(inputs, original, self.copy, lag)
        if not (self.copy and inputs.settings) or original.lost_at is None:
            return decision
        if device := outdated.newer_device(inputs, history):
            held = waiting.wait_while_outdated(inputs, device, is_proven=bool(history.newer_on))
        elif device := outlived.surviving_primary(inputs, record, self.copy):
            held = waiting.wait_while_outlived(inputs, device, self.copy)
        else:
            return decision
        return replace(
            decision, wait=held.wait, recovery=held.recovery, hold="outdated", newer_on=device
        )


def step_without_data(inputs: UnitInput, original: OriginalTracker) -> RecordChange | UnitDecision:
    """Decide about a unit of which this device has no record."""
    local = inputs.local
    if inputs.settings is None:
        is_due = inputs.request and inputs.request.is_due and local.is_assigned
        return RecordChange(new_primary(inputs)) if is_due else UnitDecision()
    if not local.is_assigned:
        return UnitDecision(wait="its data is on another device", is_timed=False)
    is_known = any(each.notice.has_data for each in inputs.peers)
    if local.is_running and (source := _more_complete_original(inputs)):
        return UnitDecision(stop=f"{inputs.name(source.device)} has the data of its group")
    if local.is_running and not (is_known and (inputs.is_part or not local.has_volumes)):
        return RecordChange(new_primary(inputs))
    if not inputs.has_awaited_site or local.has_volumes is None:
        return UnitDecision(wait=CHECKING)
    return _step_first_start(inputs, original, is_known=is_known)


def _more_complete_original(inputs: UnitInput) -> PeerData | None:
    """Return the primary if it has all of a unit's volumes and this device only some, or else None.

    For example, an update forms a ``together`` group. The failover rules give the whole group to
    this device, because one member still runs here. That member must stop, or the other members
    would start here without their data.
    """
    source = inputs.primary
    unit = inputs.unit
    if source is None or inputs.is_part or not inputs.local.has_volumes:
        return None
    has_all = source.details.select(unit.deployment, unit.volumes) == {*unit.volumes}
    return source if has_all and inputs.local.missing_volumes else None


def _step_first_start(
    inputs: UnitInput, original: OriginalTracker, *, is_known: bool
) -> RecordChange | UnitDecision:
    local = inputs.local
    if restoring.may_restore(inputs):
        return restoring.step_restore(inputs, new_primary(inputs))
    is_complete = local.has_volumes and not local.missing_volumes
    is_new = inputs.unit.is_per_device or not local.has_moved
    # Only the hub knows whether volumes from before a takeover are older than the backup.
    may_use_volumes = local.has_volumes and (inputs.backup.permit or not inputs.backup.is_takeover)
    needs_permit = inputs.backup.is_enabled and not may_use_volumes
    if not (is_known or needs_permit) and (is_complete or is_new):
        return RecordChange(new_primary(inputs))
    return waiting.wait_for_data(inputs, original)


def accept_sync(
    record: UnitRecord | None, sender: str, offer: SyncOffer, *, has_copy: bool = False
) -> RecordChange:
    """Return the change with which a device begins to receive a sync."""
    # A complete copy keeps its list of volumes until the sync is committed.
    unit = record.unit if record and has_copy else offer.snapshot.unit
    record = record or UnitRecord(unit=unit, role="copy")
    history = replace(record.history, is_linked=offer.follows_volumes)
    return RecordChange(replace(record, unit=unit, peer=sender, history=history))


def released_source(inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> PeerData | None:
    """Return the neighbour that has released its data to this device's copy, if any."""
    for peer in inputs.peers:
        notice = peer.notice
        is_ours = notice.role == "released" and notice.peer == device_hash(inputs.me)
        is_open = notice.position.sync != record.declined
        is_newest = notice.generation >= inputs.highest_generation
        if is_ours and is_open and is_newest and notice.position == copy.position:
            return peer
    return None


def new_primary(inputs: UnitInput) -> UnitRecord:
    """Return the record of an original that descends from no copy."""
    own = inputs.record.lineage.generation if inputs.record else 0
    unfinished = inputs.local.revision if restoring.repeats_jobs(inputs) else 0
    return UnitRecord(
        unit=inputs.unit,
        role="primary",
        lineage=Lineage(epoch=inputs.new_epoch, generation=outdated.next_generation(inputs, own)),
        term=inputs.local.term,
        history=outdated.as_current(inputs, History(is_linked=True, unfinished=unfinished)),
    )


def promotion(
    inputs: UnitInput, record: UnitRecord, copy: Snapshot, *, has_all_writes: bool = False
) -> UnitRecord:
    """Return the record with which a copy begins to become the original."""
    generation = outdated.next_generation(inputs, copy.lineage.generation)
    cause = inputs.cause("an unused volume that a promoted copy replaced")
    marks = copy.marks if has_all_writes else replace(copy.marks, history=0)
    return UnitRecord(
        unit=record.unit,
        role="promoting",
        lineage=copy.lineage.branch(copy.sync, inputs.new_epoch, generation, inputs.copy_epochs),
        snapshot=copy,
        history=outdated.as_current(inputs, History(is_linked=True, marks=marks, cause=cause)),
    )


def _with_takeover(record: UnitRecord, former: str, copy: Snapshot, lag: float) -> UnitRecord:
    """Return a promoted copy's record, with the facts for the alert about the lost writes."""
    takeover = TakeoverStatus(
        device=former,
        generation=record.lineage.generation,
        lag=ceil(lag),
        since=max(0, int(copy.taken_at)),
    )
    return record.with_history(replace(record.history, takeover=takeover))


def _may_take_over(inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> bool:
    is_wanted = inputs.local.is_assigned or inputs.waiting_device
    if not is_wanted or inputs.failover == "none" or record.has_moved or inputs.is_isolated:
        return False
    if inputs.verdict.cause:  # the neighbours do not wait for a sick device's copy
        return False
    is_sender_back = record.peer in inputs.reachable - inputs.heard
    if inputs.lacks_lease or (is_sender_back and inputs.notice_of(record.peer) is None):
        return False
    history = record.history
    if outdated.newer_device(inputs, history) or outdated.awaits_owner(inputs, history):
        return False
    if outlived.surviving_primary(inputs, record, copy):
        return False
    is_best = not any(_is_better(each, copy, inputs.me) for each in inputs.peers)
    return is_best and not copy.missing_volumes(inputs.unit)


def _is_better(peer: PeerData, copy: Snapshot, me: str) -> bool:
    notice = peer.notice
    if notice.generation != copy.lineage.generation:
        return notice.generation > copy.lineage.generation
    if notice.role == "none":
        return notice.hold == "outdated"  # a copy of an outdated original is outdated too
    is_usable = peer.is_present and notice.role in {"copy", "released"} and not notice.is_damaged
    return is_usable and (notice.rank, peer.device) > (copy.rank, me)


def _may_be_assigned_late(inputs: UnitInput, copy: Snapshot, source: PeerData) -> bool:
    """Return whether the assignment of a move that timed out may still arrive.

    Without its record, this device would then start unreplicated replicas with empty volumes.
    """
    was_sent_back = copy.position.epoch != source.notice.position.epoch
    is_target = source.notice.peer == device_hash(inputs.me) and not was_sent_back
    is_elsewhere = inputs.owner not in {"", inputs.me, source.device}
    return is_target and not (inputs.settings or is_elsewhere or waiting.starts_empty(inputs))
