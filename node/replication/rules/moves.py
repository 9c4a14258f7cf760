"""The source's steps in a planned move: copy while the replicas run, stop them, copy the rest.

Nothing is stored until the last sync is complete. So if the move fails or the daemon restarts, the
replicas simply start again where they are.
"""

from typing import Literal

from msgspec import Struct, field

from node.replication.model.inputs import UnitInput
from node.replication.model.models import Snapshot, SyncMode
from node.replication.model.orders import OrderResult
from node.replication.rules import standbys

RETRY_DELAYS = (0.3, 0.7, 2.0, 4.0, 8.0, 15.0)
"""Seconds between rounds of attempts on all targets; together they outlast a short outage."""
QUICK_COPY = 1.5
"""Copying is repeated until a pass takes at most this many seconds, so the last sync is short."""
MAX_COPIES = 3
RECOPY_AFTER = 10.0
PREPARATION_TIMEOUT = 1800.0
"""Seconds for which the target may pull images, and a job may keep running."""
UPDATE_TIMEOUT = 60.0
"""Seconds for which an update delays the stop, beyond the time to stop and start containers."""
FINAL_SYNC_TIMEOUT = 600.0
"""Seconds for which the replicas may stay stopped, beyond their own time to stop."""


class MoveGoal(Struct, frozen=True, kw_only=True):
    """Why and where a unit should move. A move starts again if its goal changes."""

    cause: Literal["request", "shutdown", "return", "owner"]
    """With ``return`` the replicas fail here; with ``owner`` another device is assigned them."""
    target: str = ""
    """The only possible target, or "" for any."""
    slots: tuple[str, ...] = ()


class Move(Struct, kw_only=True):
    """One attempt to move a unit's data to another device."""

    goal: MoveGoal
    target: str = ""
    is_stopping: bool = False
    was_healthy: bool = False
    snapshot: Snapshot | None = None
    """Set when the last sync is complete."""
    problem: str = ""
    """Set when the move has failed."""
    _errors: dict[str, str] = field(default_factory=dict)
    _inexact: dict[str, str] = field(default_factory=dict)
    """The errors of the targets that cannot get an exact copy. A retry would not help."""
    _round: int = 0
    _copies: int = 0
    _is_copied: bool = False
    _has_started_again: bool = False
    _began_at: float = 0.0
    _updating_since: float | None = None
    _next_at: float = 0.0
    _deadline: float = float("inf")

    def step(self, inputs: UnitInput, targets: tuple[str, ...]) -> SyncMode | None:
        """Advance while no sync is in progress; return the sync to start, if any."""
        if self.is_stopping:
            return self._step_stopping(inputs)
        if not self.target and inputs.now >= self._next_at:
            self._choose_target(inputs, targets)
        if not self.target:
            return None
        if self._is_copied and inputs.now < self._next_at:
            self._stop_if_ready(inputs)
            return None
        self._began_at = inputs.now
        return "precopy"

    @property
    def needs_verification(self) -> bool:
        """Return whether the target must check its copy first. A shutdown has no time for that."""
        return not self._copies and self.goal.cause != "shutdown"

    def is_overdue(self, now: float) -> bool:
        """Return whether the replicas have been stopped for too long."""
        return self.is_stopping and now >= self._deadline

    def record(self, result: OrderResult, now: float, name: str) -> None:
        """Record the end of a sync; ``name`` is the target device's name."""
        if result.code == "inexact":
            self._inexact[self.target] = result.problem
        if self.is_stopping and result.problem and self._may_start_again(now):
            self._has_started_again = True
            self.is_stopping = False
            self._reject_target(result.problem)
        elif self.is_stopping and result.problem:
            self.problem = f"{name}: {result.problem}"
        elif self.is_stopping:
            self.snapshot = result.snapshot
        elif result.problem:
            self._reject_target(result.problem)
        else:
            self._copies += 1
            self._is_copied = now - self._began_at <= QUICK_COPY or self._copies >= MAX_COPIES
            self._next_at = now + RECOPY_AFTER
            self._deadline = min(self._deadline, now + PREPARATION_TIMEOUT)

    def _may_start_again(self, now: float) -> bool:
        """Return whether to restart the replicas here and retry the move, as its last sync failed.

        One retry is allowed, for a drain or an operator's move. The failure may be temporary: the
        target may have restarted, or may have been drained too.
        """
        is_requested = self.goal.cause == "request"
        return is_requested and not (self._has_started_again or self.is_overdue(now))

    def _choose_target(self, inputs: UnitInput, targets: tuple[str, ...]) -> None:
        untried = [each for each in targets if each not in self._errors]
        self.target = next((each for each in untried if each in inputs.reachable), "")
        if self.target:
            return
        is_hopeless = self._inexact and self._inexact.keys() >= {*targets}
        if self._round < len(RETRY_DELAYS) and not is_hopeless:
            self._next_at = inputs.now + RETRY_DELAYS[self._round]
            self._round += 1
            self._errors = dict(self._inexact)
            return
        only = self.goal.target
        refused = {each: why for each, why in inputs.refusals.items() if only in {"", each}}
        unreachable = dict.fromkeys(untried, standbys.UNREACHABLE)
        self.problem = standbys.describe_refusals(inputs, refused | unreachable | self._errors)

    def _reject_target(self, problem: str) -> None:
        self._errors[self.target] = problem
        self.target = ""
        self._copies = 0
        self._is_copied = False
        self._next_at = 0.0
        self._deadline = float("inf")

    def _awaits_update(self, inputs: UnitInput) -> bool:
        """Return whether the move must wait for an update, which may be migrating the data."""
        local = inputs.local
        if not local.is_updating or local.problem or self.goal.cause != "request":
            return False
        if _is_restart(inputs):
            return False
        if self._updating_since is None:
            self._updating_since = inputs.now
        limit = UPDATE_TIMEOUT + local.stop_time + local.start_time
        return inputs.now < self._updating_since + limit

    def _stop_if_ready(self, inputs: UnitInput) -> None:
        if self._awaits_update(inputs):
            return
        notice = inputs.notice_of(self.target)
        local = inputs.local
        if notice and notice.is_prepared and not local.has_running_job:
            self.is_stopping = True
            self.was_healthy = local.is_healthy
            self._deadline = inputs.now + local.stop_time + FINAL_SYNC_TIMEOUT
        elif inputs.now >= self._deadline:
            is_job = local.has_running_job
            why = "a job keeps running" if is_job else "has not got the images or secrets"
            self.problem = f"{inputs.name(inputs.me if is_job else self.target)}: {why}"

    def _step_stopping(self, inputs: UnitInput) -> SyncMode | None:
        if self.target not in inputs.reachable:
            self.problem = f"{inputs.name(self.target)}: {standbys.UNREACHABLE}"
        elif self.is_overdue(inputs.now):
            self.problem = "the containers did not stop"
        elif inputs.local.has_running_job:  # the job has just started, and may need the services
            self.is_stopping = False
            self._deadline = inputs.now + PREPARATION_TIMEOUT
        elif inputs.local.is_stopped:
            return "final"
        return None


def _is_restart(inputs: UnitInput) -> bool:
    """Return whether the replicas are merely restarting, not updating to a new revision.

    That is so if their revision has already been healthy on this data. Only a unit with `replicate`
    or `backup` records this, so the result is False for any other.
    """
    if inputs.settings is None or inputs.record is None:
        return False
    marks = inputs.record.history.marks
    return inputs.local.revision == marks.applied and not marks.is_updating
