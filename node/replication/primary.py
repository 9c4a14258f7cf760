"""The rules for the device that has a unit's original.

- Of two originals, the one that is not running and has the lower generation is kept as diverged.
  The failover rules decide which one keeps running, and that one raises its generation.
- The original follows its replicas: it moves to a neighbour that they are assigned to.
- The target of a move sends the data back if replicas that were healthy do not become so there.
"""

from msgspec import Struct
from msgspec.structs import replace

from node.replication.inputs import RecordChange, UnitDecision, UnitInput
from node.replication.lineage import Lineage
from node.replication.models import Snapshot, SyncMode
from node.replication.moves import Move, MoveGoal
from node.replication.orders import DeleteOrder, OrderResult, SendOrder, SyncOffer
from node.replication.records import MoveFailure, UnitRecord
from node.replication.standbys import StandbySchedule

SYNC_NUMBER_BLOCK = 1 << 24
"""How many sync numbers are reserved with one write, so that an idle volume writes nothing."""
CONFLICT_SETTLE_TIME = 15.0
"""Seconds for which a rival must not run before this device declares its own data the newest."""
START_TIMEOUT, CRASH_TIMEOUT = 120.0, 15.0
"""Seconds after a move for the replicas to become healthy; less if they keep failing."""
RESEND_DELAY = 30.0
"""Seconds before the data is offered again to a neighbour that waits for it."""
RECORD_LINGER = 120.0
"""Seconds for which the record of an unreplicated unit outlasts its purpose, for late news."""
CHECKING = "checking whether another device has newer data"


class PrimaryRules(Struct, kw_only=True):
    """What a primary remembers since it became one, or since the daemon started."""

    schedule: StandbySchedule
    since: float
    next_sync: int = 0
    """0 until a block of numbers has been reserved."""
    move: Move | None = None
    has_failed: bool = False
    is_cleaned: bool = False
    _reserved: int = -1
    _resend_at: float = 0.0
    _rival_since: float | None = None
    _needed_at: float = 0.0
    _created: dict[str, str] | None = None

    def step(
        self, inputs: UnitInput, record: UnitRecord, *, is_busy: bool
    ) -> RecordChange | UnitDecision:
        """Decide about a unit whose role is ``primary``."""
        if result := self._update_record(inputs, record) or self._resolve_rivals(inputs, record):
            return result
        if self._has_arrived(inputs, record):
            return RecordChange(replace(record, peer="", may_return=False))
        goal = self._goal(inputs, record)
        if goal is None:
            self.move = None
            return self._replicate(inputs, record, is_busy=is_busy)
        if self.move is None or self.move.goal != goal:
            if is_busy:
                return UnitDecision()
            self.move = Move(goal=goal)
        return self._step_move(inputs, record, self.move, is_busy=is_busy)

    def record_sync(self, inputs: UnitInput, order: SendOrder, result: OrderResult) -> None:
        """Record the end of a sync."""
        if result.created is not None:
            self._created = result.created
        elif order.offer.mode == "snapshot" and inputs.settings:
            self.schedule.record(order.peer, result, inputs.now, inputs.settings.every)
        elif self.move and self.move.target == order.peer:
            self.move.record(result, inputs.now, inputs.name(order.peer))

    def is_wanted(self, order: SendOrder, inputs: UnitInput) -> bool:
        """Return whether a sync in progress should go on."""
        if order.peer not in inputs.reachable or order.peer not in inputs.receivers:
            return False
        if order.offer.mode == "snapshot":
            return inputs.settings is not None
        return self.move is not None and not self.move.is_overdue(inputs.now)

    def _update_record(self, inputs: UnitInput, record: UnitRecord) -> RecordChange | None:
        """Reserve sync numbers, and note changes of the unit and its volumes."""
        if self._reserved != record.sync or self.next_sync >= record.sync:
            self.next_sync = max(self.next_sync, record.sync, 1)
            self._reserved = self.next_sync + SYNC_NUMBER_BLOCK
            return RecordChange(replace(record, sync=self._reserved))
        new = replace(record, unit=inputs.unit, term=inputs.local.term or record.term)
        if self._created is None or self._created == record.created:
            self._created = None
            return RecordChange(new) if new != record else None
        created = self._created
        new = replace(new, created=created)
        known = (name for name in record.created if name in created or name in inputs.unit.volumes)
        if all(created.get(name) == record.created[name] for name in known):
            return RecordChange(new)
        lineage = Lineage(epoch=inputs.new_epoch, generation=record.lineage.generation + 1)
        self.schedule.forget_copies()
        text = "a volume was deleted, so the standbys keep their copies as diverged"
        return RecordChange(replace(new, lineage=lineage), text)

    def _resolve_rivals(
        self, inputs: UnitInput, record: UnitRecord
    ) -> RecordChange | UnitDecision | None:
        lineage, rival = record.lineage, inputs.primary
        is_outranked = rival and rival.notice.rank[:2] > (lineage.generation, lineage.epoch)
        has_newer = inputs.settings and inputs.highest_generation > lineage.generation
        if inputs.local.is_running:
            if not (rival or has_newer) or (rival and rival.notice.is_running):
                self._rival_since = None
            elif self._rival_since is None:
                self._rival_since = inputs.now
            elif inputs.now - self._rival_since >= CONFLICT_SETTLE_TIME and (
                is_outranked or has_newer
            ):
                return RecordChange(with_highest_generation(inputs, record))
            return None
        self._rival_since = None
        if rival and is_outranked:
            text = (
                f"{inputs.name(rival.device)} has newer data, so the data here is kept as diverged"
            )
            return RecordChange(UnitRecord(unit=record.unit, role="demoting"), text)
        if has_newer:
            remedy = f"edgectl volumes promote {inputs.volume_name}"
            wait = f"another device has newer data; to start from the data here: {remedy}"
            return UnitDecision(wait=wait, is_waiting=inputs.local.is_assigned)
        return None if inputs.has_met_peers else UnitDecision(wait=CHECKING)

    def _has_arrived(self, inputs: UnitInput, record: UnitRecord) -> bool:
        """Return whether the move to this device has succeeded."""
        return (
            bool(record.peer)
            and not self.move
            and (inputs.local.is_healthy or not record.may_return)
        )

    def _goal(self, inputs: UnitInput, record: UnitRecord) -> MoveGoal | None:
        local, request, slots = inputs.local, inputs.request, inputs.unit.slots
        if not local.is_assigned:
            waiting = (e.device for e in inputs.peers if e.is_present and e.notice.is_waiting)
            owner = next(waiting, "") if inputs.now >= self._resend_at else ""
            return MoveGoal(cause="owner", target=owner, slots=slots) if owner else None
        self.has_failed = False
        if self.move and self.move.goal.cause == "return":
            return self.move.goal
        timeout = CRASH_TIMEOUT if local.problem else START_TIMEOUT + local.start_time
        if record.peer and inputs.now >= self.since + timeout:
            return MoveGoal(cause="return", target=record.peer, slots=slots)
        if request and request.is_due and not _has_failed(inputs, record):
            return MoveGoal(
                cause="request" if request.number else "shutdown",
                target=request.target,
                slots=slots,
            )
        return None

    def _step_move(
        self, inputs: UnitInput, record: UnitRecord, move: Move, *, is_busy: bool
    ) -> RecordChange | UnitDecision:
        cause, mode, reason = move.goal.cause, None, record.return_reason
        if cause == "return" and not reason:
            why = inputs.local.problem or "it did not become healthy"
            return RecordChange(replace(record, return_reason=f"{inputs.name(inputs.me)}: {why}"))
        if cause == "request" and inputs.request and inputs.request.blocker:
            move.problem = inputs.request.blocker
        elif not (is_busy or move.problem or move.snapshot):
            mode = move.step(inputs, _targets(inputs, record, move.goal))
        if move.snapshot and inputs.local.is_running:
            move.problem = "a container started during the last sync"
        if move.problem:
            return self._fail(inputs, record, move)
        name = inputs.name(move.target)
        if move.snapshot:
            may_return = cause == "request" and move.was_healthy
            released = replace(record, role="released", peer=move.target, snapshot=move.snapshot)
            return RecordChange(replace(released, may_return=may_return), f"data handed to {name}")
        return UnitDecision(
            order=self._send(inputs, record, move.target, mode) if mode else None,
            stop=f"moving to {name} with its data" if move.is_stopping else "",
            move="stopping" if move.is_stopping else "copying",
            target=move.target,
        )

    def _fail(self, inputs: UnitInput, record: UnitRecord, move: Move) -> RecordChange:
        self.move, self.has_failed, self._resend_at = None, True, inputs.now + RESEND_DELAY
        new = replace(record, peer="", may_return=False, return_reason="")
        return record_failure(inputs, new, move.target or move.goal.target, move.problem)

    def _replicate(
        self, inputs: UnitInput, record: UnitRecord, *, is_busy: bool
    ) -> RecordChange | UnitDecision:
        settings, is_on_trial = inputs.settings, bool(record.peer)
        count = settings.copies if settings else 0
        standbys = self.schedule.choose(inputs, record.standbys, count)
        if inputs.exists and standbys != record.standbys:
            return RecordChange(replace(record, standbys=standbys))
        if record.failure and not _has_failed(inputs, record) and inputs.local.is_assigned:
            return RecordChange(replace(record, failure=None))
        is_settled = (
            inputs.exists and not is_on_trial and self.schedule.is_complete(standbys, count)
        )
        decision = UnitDecision(
            move="starting" if is_on_trial else "failed" if record.failure else "",
            target=record.failure.target if record.failure else "",
            is_settled=is_settled,
            is_timed=is_on_trial,
        )
        if settings is None:
            return self._forget_if_unneeded(inputs, record) or decision
        due = self.schedule.due_times(inputs, standbys, settings.every)
        first = min(due, key=due.__getitem__, default="")
        if first and due[first] <= inputs.now and not (is_busy or is_on_trial):
            return replace(decision, order=self._send(inputs, record, first, "snapshot"))
        return replace(decision, wake_at=due.get(first))

    def _forget_if_unneeded(
        self, inputs: UnitInput, record: UnitRecord
    ) -> RecordChange | UnitDecision | None:
        """Drop the record of an unreplicated unit. That of a deleted deployment stays for reuse."""
        local = inputs.local
        is_dormant = not inputs.exists and record.standbys and local.has_volumes is not False
        is_awaited = inputs.exists and _is_needed_by_neighbour(inputs, record)
        if is_dormant or is_awaited or (local.is_assigned and (record.peer or record.failure)):
            self._needed_at = inputs.now
            return None
        has_copies = any(each.is_present and each.notice.role != "primary" for each in inputs.peers)
        is_recent = inputs.now < max(self.since, self._needed_at) + RECORD_LINGER
        if is_recent and (has_copies or not local.is_assigned or inputs.uptime < RECORD_LINGER / 4):
            return None
        return RecordChange(None) if self.is_cleaned else UnitDecision(order=DeleteOrder())

    def _send(self, inputs: UnitInput, record: UnitRecord, peer: str, mode: SyncMode) -> SendOrder:
        self.next_sync += 1
        sync = self.next_sync - 1
        snapshot = Snapshot(unit=inputs.unit, volumes=(), lineage=record.lineage, sync=sync)
        offer = SyncOffer(snapshot=snapshot, mode=mode, return_reason=record.return_reason)
        verify = mode == "precopy" and self.move is not None and self.move.needs_verification
        return SendOrder(peer=peer, offer=offer, created=record.created, verify=verify)


def with_highest_generation(inputs: UnitInput, record: UnitRecord) -> UnitRecord:
    """Return a record whose data counts as newer than all that the neighbours have announced."""
    generation = max(inputs.highest_generation, record.lineage.generation) + 1
    return replace(record, lineage=replace(record.lineage, generation=generation))


def record_failure(
    inputs: UnitInput, record: UnitRecord, target: str, problem: str
) -> RecordChange:
    """Return the change that reports a failed move, and keeps it from being repeated."""
    failure = MoveFailure(inputs.request.number if inputs.request else 0, target, problem)
    return RecordChange(replace(record, failure=failure), f"cannot move the data: {problem}")


def _is_needed_by_neighbour(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether the other device of a move still has to learn where the original is.

    That is a target whose assignment may arrive late, or a source that was lost after its release.
    """
    target = inputs.notice_of(record.failure.target) if record.failure else None
    has_source = any(each.notice.role == "released" for each in inputs.peers)
    return bool(target and target.role == "copy") or (has_source and inputs.local.is_assigned)


def _has_failed(inputs: UnitInput, record: UnitRecord) -> bool:
    """Return whether the current request has failed already."""
    request, failure = inputs.request, record.failure
    return request is not None and failure is not None and failure.request == request.number


def _targets(inputs: UnitInput, record: UnitRecord, goal: MoveGoal) -> tuple[str, ...]:
    """Return the possible targets; standbys come first, because they have most of the data."""
    allowed = [each for each in inputs.receivers if goal.target in {"", each}]
    if goal.cause == "shutdown":  # there is no time for a full copy
        return tuple(each for each in allowed if each in record.standbys)
    return tuple(sorted(allowed, key=lambda each: each not in record.standbys))
