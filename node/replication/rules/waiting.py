"""Tracks, on a standby, where a unit's primary is and since when it is lost.

It also words the reasons why replicas wait for their data.
"""

from msgspec import Struct
from msgspec.structs import replace

from edge.model.conditions import Promotion
from edge.model.replication import Replicate
from edge.util import units
from node.replication.model.inputs import PeerData, UnitDecision, UnitInput
from node.replication.model.lineage import Position
from node.replication.model.models import Snapshot
from node.replication.rules import lost_target

MIN_UPTIME = 10.0
"""Seconds without takeovers after the daemon starts; a whole site boots within this time."""
SHUTDOWN_GRACE = 600.0
"""Seconds for which a device that was shut down cleanly is expected back."""
HANDOVER_TIMEOUT = 15.0
"""Seconds for which a takeover waits for the last writes of a primary without tunnels."""
CHECKING = "checking whether another device has newer data"
DAMAGED = "is damaged, because its files were changed after the last sync"
BRIEF_ISOLATION = 5.0
"""An isolation of fewer seconds than this does not restart the wait for a takeover.

Otherwise a third device that keeps stalling could delay the takeover for ever.
"""


class OriginalTracker(Struct, kw_only=True):
    """Where a unit's original is and when it was lost, as seen since the daemon started."""

    lost_at: float | None
    """Since when no reachable device has the original; None while one has."""
    writes_ended_at: float | None
    """Like `lost_at`, but not reset by a primary that returns without starting the replicas."""
    holder: str = ""
    held_at: float | None = None
    """When this device was last the primary."""
    released: Position | None = None
    """The snapshot that this device released at `held_at`."""
    _isolated_since: float = float("inf")
    _handover_due_at: float | None = None

    def observe(self, inputs: UnitInput, copy: Snapshot | None) -> None:
        """Track when the original was lost. An isolated device cannot know that."""
        was_isolated = inputs.now - self._isolated_since >= BRIEF_ISOLATION
        since = min(self._isolated_since, inputs.now)
        self._isolated_since = since if inputs.is_isolated else float("inf")
        holders = (e for e in inputs.peers if e.notice.role in {"primary", "released"})
        holder = max(holders, key=lambda each: (each.is_present, each.notice.rank), default=None)
        self.holder = holder.device if holder else self.holder
        if holder and lost_target.is_released_to_lost_owner(inputs, holder.notice):
            self.holder = inputs.owner
            holder = None
        is_here = self._observe_role(inputs)
        own = inputs.record.lineage.generation if inputs.record else 0
        newest = max(inputs.highest_generation, copy.lineage.generation if copy else 0)
        if is_here and own >= newest:
            self.lost_at = self.writes_ended_at = None
        elif holder and holder.is_present and holder.notice.generation >= newest:
            self.lost_at = None
            self.writes_ended_at = self.writes_ended_at if holder.notice.is_checking else None
        elif was_isolated:
            self.lost_at = self.writes_ended_at = inputs.now
        elif self.writes_ended_at is None:
            # Slow detection must neither prolong the wait nor age the copy beyond ``max_lag``.
            tolerated_for = holder.tolerated_for if holder else 0.0
            self.lost_at = self.writes_ended_at = inputs.now - tolerated_for
        elif self.lost_at is None:
            self.lost_at = inputs.now
        self._observe_handover(inputs, holder)

    def _observe_handover(self, inputs: UnitInput, holder: PeerData | None) -> None:
        """Start or clear the deadline by which a sick primary must send its last writes here.

        A primary whose tunnels have failed gives up its replicas, but can still sync.
        """
        can_hand_over = holder and holder.can_still_sync and self.lost_at is not None
        if can_hand_over and holder and holder.notice.is_running:
            self.writes_ended_at = inputs.now
        if not (can_hand_over and inputs.local.is_assigned):
            self._handover_due_at = None
        elif self._handover_due_at is None:
            self._handover_due_at = inputs.now + HANDOVER_TIMEOUT

    def awaits_handover(self, now: float) -> bool:
        """Return whether a sick primary still has time to send its last writes here."""
        return self._handover_due_at is not None and now < self._handover_due_at

    def _observe_role(self, inputs: UnitInput) -> bool:
        """Return whether this device has the unit's original; note when it was last the primary.

        An original that this device was handing over to a neighbour that is now lost counts as
        being on that neighbour.
        """
        record = inputs.record
        if record is None or record.role in {"copy", "diverging"}:
            return False
        if record.role == "primary":
            self.held_at = inputs.now
            self.released = None
        elif record.role == "released" and record.snapshot:
            self.released = record.snapshot.position
        is_leaving = record.role in {"released", "demoting"}
        if is_leaving and lost_target.has_lost_peer(inputs, record):
            self.holder = record.peer
            return False
        return True

    def can_replace_target(self, inputs: UnitInput) -> bool:
        """Return whether this device may take back data that it has moved to a device now lost.

        It would continue from the data that it still has. That is allowed if the lost device can
        have written for at most ``max_lag`` seconds. It is also allowed if the move was still
        bringing the volumes of a ``together`` group onto one device.
        """
        if inputs.record is None or not lost_target.has_lost_peer(inputs, inputs.record):
            return False
        if inputs.is_part:
            return True
        if self.released is None or self.held_at is None or self.writes_ended_at is None:
            return False
        return self.writes_ended_at - self.held_at <= (inputs.settings or Replicate()).max_lag

    def awaited_holder(self, inputs: UnitInput) -> str:
        """Return a device that may have the original, and may still be booting; or ""."""
        sender = inputs.record.peer if inputs.record else ""
        holders = (self.holder,) if self.holder else (inputs.owner, sender)
        return next((each for each in holders if each in inputs.awaited), "")

    def is_takeover_due(self, inputs: UnitInput) -> bool:
        """Return whether a copy may now take over from the primary, without its last writes."""
        return inputs.now >= self.takeover_at(inputs) and not self.awaits_handover(inputs.now)

    def takeover_at(self, inputs: UnitInput) -> float:
        """Return when a copy may take the place of the original."""
        if self.lost_at is None or self.holder in inputs.absent_on_purpose or not inputs.has_link:
            return float("inf")
        if self.awaited_holder(inputs):
            return float("inf")
        delay = (inputs.settings or Replicate()).failover_after
        delay = max(delay, SHUTDOWN_GRACE) if self.holder in inputs.shut_down else delay
        if any(each.is_present and each.notice.hold == "restored" for each in inputs.peers):
            delay = 0.0  # the original is back, but is older than the copy
        min_uptime = max(MIN_UPTIME, inputs.failure_timeout)
        return max(self.lost_at + delay, inputs.now - inputs.uptime + min_uptime)


def better_copy(inputs: UnitInput, own: Snapshot | None) -> str:
    """Return the name of the neighbour with the best copy, or "" if ``own`` is as good."""
    peers = (e for e in inputs.peers if e.is_present and e.notice.role == "copy")
    intact = (each for each in peers if not each.notice.is_damaged)
    best = max(intact, key=lambda each: (each.notice.rank, each.device), default=None)
    if best is None or (own and not own.is_damaged and own.rank >= best.notice.rank):
        return ""
    return inputs.name(best.device)


def wait_for_data(
    inputs: UnitInput, original: OriginalTracker, copy: Snapshot | None = None, lag: float = 0.0
) -> UnitDecision:
    """Ask for the data, or hand the replicas to the neighbour that keeps it."""
    primary = inputs.primary
    is_assigned = inputs.local.is_assigned
    if is_assigned and starts_empty(inputs):
        return UnitDecision(wait="discarding the copy of a cancelled move", is_timed=True)
    is_kept = primary and (primary.notice.is_running or primary.notice.has_failed)
    can_follow = is_assigned and not inputs.is_part
    return replace(
        _wait_for_original(inputs, original, copy, lag),
        is_waiting=is_assigned,
        hand_to=primary.device if primary and is_kept and can_follow else "",
        is_timed=is_assigned or original.lost_at is not None,
    )


def starts_empty(inputs: UnitInput) -> bool:
    """Return whether a drain leaves the unreplicated original on the neighbour that has it."""
    primary = inputs.primary
    if primary is None or inputs.settings or (inputs.record and inputs.record.has_moved):
        return False
    return primary.device in inputs.leaving_data


def wait_for_promotion(summary: str, remedy: str, promotion: Promotion) -> UnitDecision:
    """Wait for an operator. The hub parses the text of a shortened report, so keep its form."""
    text = f"{summary}; {remedy}: {promotion.command}"
    return UnitDecision(wait=text, recovery=promotion.to_condition(summary))


def wait_for_boot(inputs: UnitInput, device: str) -> UnitDecision:
    """Return a decision that keeps the replicas waiting for a device that may still be booting."""
    name = inputs.name(device)
    return UnitDecision(wait=f"waiting up to 5 minutes for {name} to boot; it may have newer data")


def wait_while_outdated(inputs: UnitInput, device: str, *, is_proven: bool) -> UnitDecision:
    """Return a decision that keeps the replicas waiting, because ``device`` may have newer data.

    Its message tells the operator how to start anyway. ``is_proven`` means that the device has
    gossiped newer data, and has not merely owned the replicas after this device.
    """
    notice = inputs.notice_of(device)
    if notice and notice.role == "copy" and (best := better_copy(inputs, None)):
        summary = f"the data here is older than the copy on {best}"
        return wait_for_promotion(summary, "to start from it", inputs.promotion(best))
    fact = "has newer data" if is_proven else "took over later, and may have newer data"
    remedy = "to start from the older data here without its writes"
    if device not in inputs.reachable:
        remedy = f"bring it back, or {remedy}"
    return wait_for_promotion(f"{inputs.name(device)} {fact}", remedy, inputs.promotion())


def wait_while_outlived(inputs: UnitInput, device: str, copy: Snapshot) -> UnitDecision:
    """Return a decision that keeps the replicas waiting for a primary that ran on alone."""
    name = inputs.name(device)
    summary = f"{name} kept running after {inputs.name(inputs.me)} went offline"
    summary += ", so it may have newer data"
    remedy = "to start from an older copy without those writes"
    if device not in inputs.reachable:
        remedy = f"switch {name} on, or {remedy}"
    better = better_copy(inputs, copy)
    option = "--allow-damaged" if copy.is_damaged and not better else ""
    return wait_for_promotion(summary, remedy, inputs.promotion(better, option))


def _wait_for_original(
    inputs: UnitInput, original: OriginalTracker, copy: Snapshot | None, lag: float
) -> UnitDecision:
    holder = inputs.name(original.holder) or "the device with its data"
    if original.lost_at is None or original.awaits_handover(inputs.now):
        return UnitDecision(wait=f"waiting for its data from {holder}")
    if copy and (device := original.awaited_holder(inputs)):
        return wait_for_boot(inputs, device)
    lost = f"{holder} is lost"
    if copy and inputs.lacks_lease:
        return UnitDecision(wait=f"{lost}; waiting for the lease to start from a copy")
    if better := better_copy(inputs, copy):
        remedy = f"to start from the copy on {better}, without the writes since its last sync"
        return wait_for_promotion(lost, remedy, inputs.promotion(better))
    if copy is None:
        return _wait_without_copy(inputs, lost)
    promotion = inputs.promotion()
    if missing := copy.missing_volumes(inputs.unit):
        state = f"lacks volume {missing[0]}, which would start empty"
    elif copy.is_damaged:
        state = DAMAGED
        promotion = inputs.promotion(option="--allow-damaged")
    elif lag == float("inf"):
        state = "is of unknown age"
    else:
        state = f"lacks at most {units.format_duration(round(lag))}"
    return wait_for_promotion(f"{lost}, and the copy here {state}", "to start from it", promotion)


def _wait_without_copy(inputs: UnitInput, lost: str) -> UnitDecision:
    for peer in sorted(inputs.peers, key=lambda each: each.notice.is_damaged):
        if peer.notice.role == "copy" or peer.notice.hold in {"outdated", "restored"}:
            promotion = inputs.promotion(inputs.name(peer.device))
            return wait_for_promotion(lost, "to start from an older copy", promotion)
    if inputs.local.has_volumes:
        remedy = "to start from the volumes here, which may be older"
        return wait_for_promotion(lost, remedy, inputs.promotion())
    summary = "no reachable device has its data (`edgectl volumes` lists any older versions)"
    return wait_for_promotion(summary, "to start without it", inputs.promotion(option="--empty"))
