"""The state machine of one unit on one device. It does no I/O.

Two invariants hold on all devices together:

- Once a copy is complete, the replicas never start without data, unless an operator says so.
- Data is overwritten or deleted only in favour of data that descends from it.
"""

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.model.replication import CopyStatus, DataStatus
from edge.remote.bodies import PromoteVolumeRequest
from edge.text_utils import join_truncated
from node.replication import primary, standby
from node.replication.inputs import RecordChange, UnitDecision, UnitInput
from node.replication.lineage import Position
from node.replication.models import Snapshot
from node.replication.orders import (
    DeleteOrder,
    DemoteOrder,
    DiscardOrder,
    DivergeOrder,
    InspectOrder,
    Order,
    OrderResult,
    PromoteOrder,
    ReceiveOrder,
    SendOrder,
    SyncOffer,
)
from node.replication.primary import PrimaryRules
from node.replication.records import MoveFailure, Notice, UnitRecord, device_hash
from node.replication.standby import StandbyRules
from node.replication.standbys import UNREACHABLE, StandbySchedule

TARGET_TIMEOUT = 30.0
"""Seconds after which the source of a move takes the data back from a target that is gone."""
RETRY_DELAY, CLOCK_RECHECK_INTERVAL = 5.0, 30.0
CANNOT_SAVE = "cannot save its state; is its disk full?"


class UnitMachine(Struct, kw_only=True):
    """One unit's state between steps. The record is kept by the caller, which saves it."""

    standby: StandbyRules
    primary: PrimaryRules | None = None
    order: Order | None = None
    """The order in progress."""
    decision: UnitDecision = field(default_factory=UnitDecision)
    is_inspected: bool = False
    _is_rechecked: bool = False
    """Whether the copy has been inspected again since the original was lost."""
    _is_done: bool = False
    """Whether the order of a role that only passes, such as ``promoting``, has succeeded."""
    _problem: str = ""
    _retry_at: float = 0.0
    _role: str = ""
    _role_since: float = 0.0
    _unsaved_failure: MoveFailure | None = None
    """A move that failed because the record could not be saved."""

    def step(self, inputs: UnitInput) -> RecordChange | UnitDecision:
        """Decide about the unit."""
        record = inputs.record
        self._enter(record, inputs.now)
        self.standby.observe(inputs)
        failure, request = self._unsaved_failure, inputs.request
        if failure and request and request.number == failure.request:
            inputs = replace(inputs, request=replace(request, is_due=False))
        else:
            self._unsaved_failure = None
        if record is None:
            if inputs.settings:
                return self.standby.step_without_data(inputs)
            is_due = inputs.request and inputs.request.is_due and inputs.local.is_assigned
            return RecordChange(standby.new_primary(inputs)) if is_due else UnitDecision()
        if self.primary:
            return self.primary.step(inputs, record, is_busy=self.order is not None)
        if record.role == "released":
            return self._step_released(inputs, record)
        if record.role != "copy":
            return self._step_transition(inputs, record)
        return self._step_copy(inputs, record)

    def _step_copy(self, inputs: UnitInput, record: UnitRecord) -> RecordChange | UnitDecision:
        is_undated = self.standby.copy and self.standby.taken_at is None and not self.order
        if is_undated and self.standby.lost_at is not None and inputs.now >= self._retry_at:
            self.is_inspected = False  # the clock may have been set by now
        is_due = inputs.now >= self.standby.takeover_at(inputs)
        if is_due and not self._is_rechecked and not self.order:
            self.is_inspected = False  # the copy may have been deleted since the last sync
        self._is_rechecked = is_due and (self._is_rechecked or not self.is_inspected)
        if not self.is_inspected:
            return self._with_retry(inputs, InspectOrder(), UnitDecision(wait="checking its copy"))
        result = self.standby.step(inputs, record)
        is_early = isinstance(result, RecordChange) and self.order is not None
        return replace(self.decision, order=None) if is_early else result

    def abandon_move(self, inputs: UnitInput) -> None:
        """Fail a requested move whose record cannot be saved, so that the replicas run again."""
        request, is_source = inputs.request, self.primary or inputs.record is None
        if not (request and request.is_due and is_source and inputs.local.is_assigned):
            return
        problem = f"{inputs.name(inputs.me)}: {CANNOT_SAVE}"
        self._unsaved_failure = MoveFailure(request.number, request.target, problem)
        self.decision = UnitDecision(wait=self.decision.wait)
        if self.primary:
            self.primary.move = None

    def has_received(self, inputs: UnitInput) -> bool:
        """Return whether the copy is the last sync of a move, and its source is stopped."""
        record, copy, source = inputs.record, self.standby.copy, inputs.primary
        if record is None or copy is None:
            return False
        if record.declined == copy.sync:  # the hub was late, so the source must send it again
            return source is not None and not source.notice.is_running
        return self.standby.released_source(inputs, record) is not None

    def is_order_wanted(self, inputs: UnitInput) -> bool:
        """Return whether the order in progress should go on."""
        if isinstance(self.order, SendOrder):
            return self.primary is not None and self.primary.is_wanted(self.order, inputs)
        if isinstance(self.order, ReceiveOrder):
            return inputs.record is not None and inputs.record.peer in inputs.reachable
        return True

    def finish(self, inputs: UnitInput, result: OrderResult) -> None:
        """Record the end of the order in progress."""
        order, self.order = self.order, None
        if isinstance(order, SendOrder):
            if result.problem and order.peer not in inputs.reachable:
                result = replace(result, problem=UNREACHABLE, is_remote=True)
            if self.primary:
                self.primary.record_sync(inputs, order, result)
        elif isinstance(order, ReceiveOrder):
            # A failed sync may have been committed, or be half applied.
            self.is_inspected, self.standby.received_at = not result.problem, inputs.now
            self._retry_at = 0.0
            self._set_copy(result)
        elif result.problem:
            self._problem, self._retry_at = result.problem, inputs.now + RETRY_DELAY
        else:
            self._problem = ""
            if isinstance(order, InspectOrder) and result.snapshot and result.taken_at is None:
                self._retry_at = inputs.now + CLOCK_RECHECK_INTERVAL
            self._finish_maintenance(order, result)

    def _finish_maintenance(self, order: Order | None, result: OrderResult) -> None:
        if isinstance(order, InspectOrder):
            self.is_inspected = True
            self._set_copy(result)
        elif isinstance(order, DeleteOrder) and self.primary:
            self.primary.is_cleaned = True
        elif isinstance(order, DeleteOrder):
            self.standby.copy, self.standby.is_deleted = None, True
        else:
            self._is_done = True

    def _set_copy(self, result: OrderResult) -> None:
        rules = self.standby
        if result.problem:
            return
        if result.taken_at is not None or result.snapshot != rules.copy:
            rules.taken_at = result.taken_at
        rules.copy = result.snapshot

    def _enter(self, record: UnitRecord | None, now: float) -> None:
        role = record.role if record else ""
        if role == self._role:
            return
        self._role, self._role_since, self._is_done = role, now, False
        self._problem, self._retry_at, self.is_inspected = "", 0.0, False
        self.standby.copy, self.standby.is_deleted = None, False
        self.primary = None
        if record and role == "primary":
            self.primary = PrimaryRules(schedule=StandbySchedule(now, record.standbys), since=now)

    def _step_released(self, inputs: UnitInput, record: UnitRecord) -> RecordChange | UnitDecision:
        """Wait until the target has promoted its copy, or certainly will not."""
        rival, notice = inputs.primary, inputs.notice_of(record.peer)
        name, sync = inputs.name(record.peer), record.snapshot.sync if record.snapshot else 0
        if rival and rival.notice.generation > record.lineage.generation:
            return RecordChange(replace(record, role="demoting"))
        is_newest = inputs.highest_generation <= record.lineage.generation
        if (notice and notice.role == "copy") or not is_newest or not inputs.has_met_peers:
            self._role_since = inputs.now
        # While the hub assigns the replicas here, they cannot have started on the target.
        is_ours = inputs.local.is_assigned and (inputs.has_hub or inputs.failover != "none")
        if not is_ours and notice is None:
            # When contact returns, the assignment and the notice are out of date at first.
            self._role_since = inputs.now
        is_lost = inputs.now >= self._role_since + TARGET_TIMEOUT
        is_declined = notice is not None and notice.declined == sync
        if not (is_lost or is_declined):
            stop = f"moving to {name} with its data"
            return UnitDecision(
                stop=stop, hand_to=record.peer, move="handed-over", target=record.peer
            )
        why = "the hub did not assign the replicas to it" if is_declined else UNREACHABLE
        back = replace(record, role="primary", peer="", snapshot=None, may_return=False)
        return primary.record_failure(
            inputs, replace(back, return_reason=""), record.peer, f"{name}: {why}"
        )

    def _step_transition(
        self, inputs: UnitInput, record: UnitRecord
    ) -> RecordChange | UnitDecision:
        """Change the data's role on disk, while none of the replicas runs."""
        if self._is_done:
            return _after_transition(inputs, record)
        snapshot, is_move = record.snapshot, record.role == "demoting" and bool(record.peer)
        order: Order = DemoteOrder(snapshot)
        if snapshot and record.role != "demoting":
            order = PromoteOrder(snapshot) if record.role == "promoting" else DivergeOrder(snapshot)
        elif snapshot and self._problem and _is_in_use_elsewhere(inputs, snapshot.position):
            order = DiscardOrder(snapshot)  # unlike a demotion, it needs no free disk space
        decision = UnitDecision(
            stop="preparing its volumes",
            hand_to=record.peer if is_move else "",
            move="handed-over"
            if is_move
            else "starting"
            if record.peer and record.role == "promoting"
            else "",
            target=record.peer if is_move else "",
        )
        is_safe = inputs.local.is_stopped or (
            record.role != "demoting" and not inputs.local.is_running
        )
        return self._with_retry(inputs, order, decision) if is_safe else decision

    def _with_retry(self, inputs: UnitInput, order: Order, decision: UnitDecision) -> UnitDecision:
        if self._problem:
            text = f"cannot prepare its volumes: {self._problem}"
            decision = replace(decision, **{"stop" if decision.stop else "wait": text})
        return replace(decision, order=order) if inputs.now >= self._retry_at else decision

    def admit(self, inputs: UnitInput, sender: str, offer: SyncOffer) -> RecordChange | str:
        """Return the record with which a sync is received, or why it is refused for now.

        If the role becomes ``diverging``, the sender must try again.
        """
        record, copy, new = inputs.record, self.standby.copy, offer.snapshot
        if record and record.role != "copy":
            return "has a version of the data that it has not given up yet"
        if record and (self.order or not self.is_inspected or self.standby.is_deleted):
            return self._problem or "is busy with its copy"
        if inputs.local.is_running:
            return "runs the replicas with data of its own"
        self.standby.return_reason = offer.return_reason
        if copy is None or new.lineage.descends_from(copy.position, new.sync):
            base = record or UnitRecord(unit=new.unit, role="copy")
            return RecordChange(replace(base, unit=new.unit, peer=sender))
        if inputs.settings and new.lineage.generation <= copy.lineage.generation:
            return "has a newer copy of the data"
        text = f"the copy has writes that {inputs.name(sender)} lacks, so it is kept as diverged"
        return RecordChange(UnitRecord(unit=copy.unit, role="diverging", snapshot=copy), text)

    def promote(self, inputs: UnitInput, request: PromoteVolumeRequest) -> RecordChange:
        """Return the change for an operator's promotion; raise `ConfigError` if it is refused."""
        record, rival, copy = inputs.record, inputs.primary, self.standby.copy
        problem = f"cannot promote {inputs.volume_name}"
        if rival and (rival.notice.is_running or not record or record.role == "copy"):
            why = f"{inputs.name(rival.device)} has the original, and is online"
            raise ConfigError(f"{problem}: {why}; if its data is lost, power it off first")
        if record and record.role in {"primary", "released"}:
            new = replace(record, role="primary", peer="", snapshot=None, may_return=False)
            return RecordChange(
                primary.with_highest_generation(inputs, new), "an operator promoted the data here"
            )
        if record and record.role == "copy" and self._problem and not self.order:
            why = f"the device cannot check its copy: {self._problem}"
            raise ConfigError(f"{problem}: {why}; fix that, or use another copy or a backup")
        if record and (record.role != "copy" or self.order or not self.is_inspected):
            raise ConfigError(f"{problem}: the device is working on that data; try again shortly")
        if record and copy:
            return self._promote_copy(inputs, record, copy, request)
        if not (request.allow_empty or inputs.local.has_volumes):
            advice = self._intact_copy_advice(inputs) or "--empty starts without data"
            raise ConfigError(f"{problem}: the device has no complete copy; {advice}")
        if inputs.local.missing_volumes and not request.allow_empty:
            missing = join_truncated(inputs.local.missing_volumes)
            advice = "restore that too, or use --empty to start without it"
            raise ConfigError(f"{problem}: the device lacks volume {missing}; {advice}")
        source = "from the volumes here" if inputs.local.has_volumes else "without data"
        return RecordChange(
            standby.new_primary(inputs), f"promoted by an operator; it starts {source}"
        )

    def _promote_copy(
        self, inputs: UnitInput, record: UnitRecord, copy: Snapshot, request: PromoteVolumeRequest
    ) -> RecordChange:
        promoted = standby.promotion(inputs, record, copy)
        if copy.is_damaged and not request.allow_damaged:
            last_resort = "restore a backup, or use --allow-damaged to start from it anyway"
            problem = f"cannot promote {inputs.volume_name}: the copy {standby.DAMAGED}"
            raise ConfigError(f"{problem}; {self._intact_copy_advice(inputs) or last_resort}")
        if copy.is_damaged:
            text = "an operator promoted a damaged copy; files may be missing or changed"
            return RecordChange(promoted, text)
        text, lag = "an operator promoted a copy", self.standby.lag(inputs.now)
        is_dated = lag != float("inf")
        if is_dated:
            text += f" that lacks at most the last {lag:.1f} s of writes"
        if newer := self.standby.better_copy(inputs):
            text += f"; the newer copy on {newer} is kept as diverged"
        return RecordChange(promoted, text, lag if is_dated else None)

    def _intact_copy_advice(self, inputs: UnitInput) -> str:
        name = self.standby.better_copy(inputs)
        return name and f"{name} has an intact copy: run `{standby.promote_command(inputs, name)}`"

    def notice(self, inputs: UnitInput) -> Notice | None:
        """Return this device's gossip about the unit, or None if it has nothing to announce."""
        record, decision, copy = inputs.record, self.decision, self.standby.copy
        if record is None and not decision.is_waiting:
            return None
        notice = Notice(
            "none", is_waiting=decision.is_waiting, is_prepared=inputs.local.is_prepared
        )
        if record is None or record.role == "diverging":
            return notice
        if record.role in {"copy", "demoting"}:
            copy = copy if record.role == "copy" else record.snapshot
            notice = replace(notice, declined=record.declined)
            if copy is None:
                return notice
            return replace(
                notice,
                role="copy",
                generation=copy.lineage.generation,
                position=copy.position,
                is_damaged=copy.is_damaged,
            )
        lineage, is_released = record.lineage, record.role == "released"
        return replace(
            notice,
            role="released" if is_released else "primary",
            generation=lineage.generation,
            position=record.snapshot.position
            if is_released and record.snapshot
            else Position(lineage.epoch),
            parent=lineage.ancestors[-1] if lineage.ancestors else Position(),
            peer=device_hash(decision.target),
            standbys=tuple(map(device_hash, record.standbys)),
            is_running=inputs.local.is_running,
            is_settled=decision.is_settled,
            has_failed=self.primary is not None and self.primary.has_failed,
            may_return=record.may_return,
        )

    def status(self, inputs: UnitInput) -> DataStatus | None:
        """Return the unit's entry for the status report; None if the device has no part in it."""
        record, decision, settings = inputs.record, self.decision, inputs.settings
        failure = record.failure if record and decision.move == "failed" else None
        failure = self._unsaved_failure or failure
        if record is None and not (decision.is_waiting or failure):
            return None
        copies: tuple[CopyStatus, ...] = ()
        problem, is_behind = "", False
        if record and self.primary and settings:
            schedule, standbys = self.primary.schedule, record.standbys
            copies, problem = (
                schedule.copies(inputs, standbys),
                schedule.problem(inputs, standbys, settings.copies),
            )
            is_behind = schedule.is_behind(standbys, settings, inputs.now)
        if failure:
            problem = "; ".join(filter(None, (failure.problem, problem)))
        elif decision.move == "handed-over":
            problem = self._problem
        is_copy = record is None or record.role in {"copy", "diverging"}
        # While the original is online, each sync would otherwise cause a report.
        orphan = self.standby.copy if self.standby.lost_at is not None else None
        return DataStatus(
            slots=inputs.unit.slots,
            role=("copy" if self.standby.copy else "none") if is_copy else "primary",
            copies=copies,
            is_behind=is_behind,
            is_damaged=self.standby.copy is not None and self.standby.copy.is_damaged,
            generation=orphan.lineage.generation if orphan else 0,
            sync=orphan.sync if orphan else 0,
            problem=problem[:2000],
            move="failed" if failure else decision.move,
            target=inputs.name(decision.target),
            request=failure.request if failure else inputs.request.number if inputs.request else 0,
            hand_to=inputs.name(decision.hand_to),
            term=inputs.local.term or (record.term if record else 0),
        )


def _is_in_use_elsewhere(inputs: UnitInput, position: Position) -> bool:
    """Return whether a neighbour has started from this snapshot, and will not send it back."""
    target = inputs.primary
    return target is not None and target.notice.is_settled and target.notice.parent == position


def _after_transition(inputs: UnitInput, record: UnitRecord) -> RecordChange:
    if record.role == "promoting":
        new = replace(record, role="primary", snapshot=None, return_reason="")
        if record.return_reason:
            return primary.record_failure(inputs, new, record.peer, record.return_reason)
        return RecordChange(new)
    if record.role == "demoting" and record.snapshot:
        return RecordChange(
            UnitRecord(unit=record.unit, role="copy", peer=record.peer, has_moved=True)
        )
    return RecordChange(None)
