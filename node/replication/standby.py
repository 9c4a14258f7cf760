"""The rules for a device that has a copy of a unit, or nothing although its replicas are there.

A copy becomes the original in three ways: its source has released the data to this device, an
operator promotes it, or the original has been lost for ``failover_after`` and no intact, reachable
copy is newer. In the last case it must not lack more than ``max_lag``.
"""

from msgspec import Struct
from msgspec.structs import replace

from edge import units
from edge.model.replication import Replicate
from node.replication.inputs import PeerData, RecordChange, UnitDecision, UnitInput
from node.replication.lineage import Lineage
from node.replication.models import Snapshot
from node.replication.orders import DeleteOrder
from node.replication.primary import CHECKING
from node.replication.records import Notice, UnitRecord, device_hash

ASSIGNMENT_TIMEOUT = 20.0
"""Seconds for which the target of a move waits for the hub, while the replicas run nowhere."""
MIN_UPTIME = 10.0
"""Seconds after the daemon's start without a takeover, in which a whole site boots."""
SHUTDOWN_GRACE = 600.0
"""Seconds for which a device that was shut down cleanly is expected back."""
UNUSED_COPY_DELAY = 2.0
"""Seconds after a sync in which a copy stays, because the sender's gossip may lag."""
DAMAGED = "is damaged, because its files were changed after the last sync"


class StandbyRules(Struct, kw_only=True):
    """What a device knows about its copy and the original, since the daemon started."""

    lost_at: float | None
    """Since when no reachable device has the original; None while one has."""
    copy: Snapshot | None = None
    taken_at: float | None = None
    """When the copy's data was current, in seconds since boot; None if that is unknown."""
    received_at: float = 0.0
    return_reason: str = ""
    is_deleted: bool = False
    _holder: str = ""
    _offered_at: float | None = None

    def observe(self, inputs: UnitInput) -> None:
        """Track when the original was lost. An isolated device cannot know that."""
        holders = (e for e in inputs.peers if e.notice.role in {"primary", "released"})
        holder = max(holders, key=lambda each: (each.is_present, each.notice.rank), default=None)
        self._holder = holder.device if holder else self._holder
        is_here = inputs.record is not None and inputs.record.role not in {"copy", "diverging"}
        own = inputs.record.lineage.generation if inputs.record else 0
        newest = max(inputs.highest_generation, self.copy.lineage.generation if self.copy else 0)
        is_current = holder and holder.is_present and holder.notice.generation >= newest
        if is_current or (is_here and own >= newest):
            self.lost_at = None
        elif self.lost_at is None or inputs.is_isolated:
            self.lost_at = inputs.now

    def takeover_at(self, inputs: UnitInput) -> float:
        """Return when a copy may take the place of the original."""
        if self.lost_at is None or self._holder in inputs.absent_on_purpose:
            return float("inf")
        delay = (inputs.settings or Replicate()).failover_after
        delay = max(delay, SHUTDOWN_GRACE) if self._holder in inputs.shut_down else delay
        return max(self.lost_at + delay, inputs.now - inputs.uptime + MIN_UPTIME)

    def lag(self, now: float) -> float:
        """Return the most seconds of writes that the copy lacks."""
        until = now if self.lost_at is None else self.lost_at
        return float("inf") if self.taken_at is None else max(0.0, until - self.taken_at)

    def better_copy(self, inputs: UnitInput) -> str:
        """Return the name of the neighbour with the best copy, or "" if this one is as good."""
        peers = (e for e in inputs.peers if e.is_present and e.notice.role == "copy")
        intact = (each for each in peers if not each.notice.is_damaged)
        best = max(intact, key=lambda each: (each.notice.rank, each.device), default=None)
        if best is None:
            return ""
        if self.copy and not self.copy.is_damaged and _rank(self.copy) >= best.notice.rank:
            return ""
        return inputs.name(best.device)

    def step_without_data(self, inputs: UnitInput) -> RecordChange | UnitDecision:
        """Decide about a replicated unit of which this device has no record."""
        local = inputs.local
        if not local.is_assigned:
            return UnitDecision(wait="its data is on another device", is_timed=False)
        if local.is_running:
            return RecordChange(new_primary(inputs))
        if not inputs.has_met_peers or local.has_volumes is None:
            return UnitDecision(wait=CHECKING)
        is_known = any(each.notice.role != "none" for each in inputs.peers)
        is_complete = local.has_volumes and not local.missing_volumes
        if not is_known and (is_complete or local.term <= 1):
            return RecordChange(new_primary(inputs))
        return self._wait(inputs)

    def step(self, inputs: UnitInput, record: UnitRecord) -> RecordChange | UnitDecision:
        """Decide about a unit whose role is ``copy``."""
        if self.is_deleted:
            return RecordChange(None)
        if record.has_moved and not inputs.local.is_assigned:
            return RecordChange(replace(record, has_moved=False))
        if self.copy and (source := self.released_source(inputs, record)):
            return self._accept_release(inputs, record, source, self.copy)
        self._offered_at = None
        if self.copy and self._may_take_over(inputs, record, self.copy):
            lag = self.lag(inputs.now)
            text = f"taking over from a copy that lacks at most the last {lag:.1f} s of writes"
            return RecordChange(promotion(inputs, record, self.copy), text, lag)
        if self._is_unneeded(inputs, record):
            return replace(self._wait(inputs), order=DeleteOrder())
        is_needed = inputs.settings or self.copy or record.has_moved or self.lost_at is None
        return self._wait(inputs) if is_needed or not inputs.has_met_peers else UnitDecision()

    def released_source(self, inputs: UnitInput, record: UnitRecord) -> PeerData | None:
        """Return the neighbour that has released its data to this device's copy, if any."""
        for peer in inputs.peers:
            notice = peer.notice
            is_ours = notice.role == "released" and notice.peer == device_hash(inputs.me)
            is_open = notice.position.sync != record.declined
            is_newest = notice.generation >= inputs.highest_generation
            if (
                is_ours
                and is_open
                and is_newest
                and self.copy
                and notice.position == self.copy.position
            ):
                return peer
        return None

    def _accept_release(
        self, inputs: UnitInput, record: UnitRecord, source: PeerData, copy: Snapshot
    ) -> RecordChange | UnitDecision:
        name = inputs.name(source.device)
        if inputs.local.is_fully_assigned and not copy.is_damaged:
            new = replace(promotion(inputs, record, copy), peer=source.device)
            new = replace(
                new, may_return=source.notice.may_return, return_reason=self.return_reason
            )
            return RecordChange(new, f"data moved here from {name}, with all of its writes")
        self._offered_at = self._offered_at or inputs.now
        if source.is_present and inputs.now >= self._offered_at + ASSIGNMENT_TIMEOUT:
            return RecordChange(replace(record, declined=copy.sync))
        return UnitDecision(wait=f"moving here from {name} with its data")

    def _may_take_over(self, inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> bool:
        is_wanted = inputs.local.is_assigned or any(
            each.is_present and each.notice.is_waiting for each in inputs.peers
        )
        if not is_wanted or inputs.failover == "none" or record.has_moved:
            return False
        own = (_rank(copy), inputs.me)
        is_best = all(
            each.notice.generation <= copy.lineage.generation
            and (
                not each.is_present
                or each.notice.role != "copy"
                or each.notice.is_damaged
                or (each.notice.rank, each.device) < own
            )
            for each in inputs.peers
        )
        is_fresh = self.lag(inputs.now) <= (inputs.settings or Replicate()).max_lag
        return (
            is_best
            and is_fresh
            and inputs.now >= self.takeover_at(inputs)
            and not inputs.is_isolated
        )

    def _is_unneeded(self, inputs: UnitInput, record: UnitRecord) -> bool:
        """Return whether the primary has all of the copy's history, and enough other copies."""
        primary, me = inputs.primary, device_hash(inputs.me)
        if primary is None or not primary.notice.is_settled or me in primary.notice.standbys:
            return False
        if (
            record.has_moved
            or (self.copy and _may_be_assigned_late(inputs, self.copy, primary))
            or (inputs.local.is_assigned and not _starts_empty(inputs))
            or inputs.now < self.received_at + UNUSED_COPY_DELAY
        ):
            return False
        if self.copy is None:
            return True
        own, parent = self.copy.position, primary.notice.parent
        is_ancestor = own.epoch == parent.epoch and own.sync <= parent.sync
        return is_ancestor or own.epoch == primary.notice.position.epoch

    def _wait(self, inputs: UnitInput) -> UnitDecision:
        """Ask for the data, or hand the replicas to the neighbour that keeps it."""
        primary, is_assigned = inputs.primary, inputs.local.is_assigned
        if is_assigned and _starts_empty(inputs):
            return UnitDecision(wait="discarding the copy of a cancelled move", is_timed=True)
        is_kept = primary and (primary.notice.is_running or primary.notice.has_failed)
        return UnitDecision(
            wait=self._wait_reason(inputs),
            is_waiting=is_assigned,
            hand_to=primary.device if primary and is_kept and is_assigned else "",
            is_timed=is_assigned or self.lost_at is not None,
        )

    def _wait_reason(self, inputs: UnitInput) -> str:
        holder = inputs.name(self._holder) or "the device with its data"
        if self.lost_at is None:
            return f"waiting for its data from {holder}"
        promote = f"edgectl volumes promote {inputs.volume_name}"
        if better := self.better_copy(inputs):
            command = promote_command(inputs, better)
            return f"{holder} is lost; to start from the copy on {better}: {command}"
        if self.copy is None:
            peers = sorted(inputs.peers, key=lambda each: each.notice.is_damaged)
            copies = [inputs.name(each.device) for each in peers if each.notice.role == "copy"]
            if copies:
                command = promote_command(inputs, copies[0])
                return f"{holder} is lost; to start from a copy: {command}"
            if inputs.local.has_volumes:
                return f"{holder} is lost; to start from the volumes here: {promote}"
            return f"no reachable device has its data; to start without it: {promote} --empty"
        if self.copy.is_damaged:
            state, promote = DAMAGED, f"{promote} --allow-damaged"
        elif self.taken_at is None:
            state = "is of unknown age"
        else:
            state = f"lacks at most {units.format_duration(round(self.lag(inputs.now)))}"
        return f"{holder} is lost, and the copy here {state}; to start from it: {promote}"


def _may_be_assigned_late(inputs: UnitInput, copy: Snapshot, source: PeerData) -> bool:
    """Return whether the assignment of a move that timed out may still arrive.

    Without its record, this device would then start unreplicated replicas with empty volumes.
    """
    was_sent_back = copy.position.epoch != source.notice.position.epoch
    is_target = source.notice.peer == device_hash(inputs.me) and not was_sent_back
    is_elsewhere = inputs.owner not in {"", inputs.me, source.device}
    return is_target and not (inputs.settings or is_elsewhere or _starts_empty(inputs))


def _starts_empty(inputs: UnitInput) -> bool:
    """Return whether a drain leaves the unreplicated original on the neighbour that has it."""
    primary = inputs.primary
    if primary is None or inputs.settings or (inputs.record and inputs.record.has_moved):
        return False
    return primary.device in inputs.leaving_data


def promote_command(inputs: UnitInput, name: str) -> str:
    """Return the command that promotes a neighbour's copy."""
    return f"edgectl volumes promote {inputs.volume_name.partition('@')[0]}@{name}"


def _rank(copy: Snapshot) -> tuple[int, int, int]:
    return Notice("copy", copy.lineage.generation, copy.position).rank


def new_primary(inputs: UnitInput) -> UnitRecord:
    """Return the record of an original that descends from no copy."""
    lineage = Lineage(epoch=inputs.new_epoch, generation=inputs.highest_generation + 1)
    return UnitRecord(unit=inputs.unit, role="primary", lineage=lineage, term=inputs.local.term)


def promotion(inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> UnitRecord:
    """Return the record with which a copy begins to become the original."""
    generation = max(inputs.highest_generation, copy.lineage.generation) + 1
    lineage = copy.lineage.branch(copy.sync, inputs.new_epoch, generation)
    return UnitRecord(unit=record.unit, role="promoting", lineage=lineage, snapshot=copy)
