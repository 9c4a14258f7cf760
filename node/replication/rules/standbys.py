"""Chooses a primary's standbys, and decides when each gets its next sync.

A standby stays for as long as its syncs work, because a new one needs a full copy.
"""

from collections.abc import Collection

from msgspec import Struct, field

from edge.model.replication import CopyStatus, Replicate
from edge.util.text_utils import join_truncated
from node.replication.model.inputs import UnitInput
from node.replication.model.orders import OrderResult
from node.replication.model.problem_codes import NO_POINT_CODES, ProblemCode

NEW_STANDBY_TIMEOUT, STANDBY_TIMEOUT = 6.0, 180.0
"""Seconds of failures until a standby is replaced, without and with a complete copy.

A new standby may still lack the deployment, and an established one may be rebooting. A standby that
refuses syncs, for example because it is drained or full, gets the shorter timeout.
"""
RETRY_CANDIDATE_AFTER, RETRY_REFUSAL_AFTER = 30.0, 120.0
"""Seconds until a failed or refusing device is tried again, if its replacement fails too."""
MAX_RETRY_DELAY = 30.0
MAX_PAUSE_RETRY_DELAY = 300.0
"""The longest back-off in seconds between syncs whose pause fails, unless ``every`` is longer."""
MISSING_COPY_TIMEOUT = 10.0
"""Seconds for which a standby's gossip may omit its copy, as gossip lags or its daemon starts."""
UNREACHABLE = "cannot be reached"
NO_VOLUMES = OrderResult(problem="its volumes have not been created yet", code="no-volumes")
"""Not reported while the replica is starting, because its own state says more."""


class StandbyState(Struct):
    """The outcome of the syncs to one device."""

    taken_at: float | None = None
    """When the data in the standby's copy was current."""
    retry_at: float = 0.0
    failures: int = 0
    failed_pauses: int = 0
    problem: str = ""
    code: ProblemCode = ""
    failing_since: float | None = None
    """When the failures began; set only for problems that another standby would not have."""
    is_refused: bool = False
    missing_since: float | None = None
    """Since when the device has not announced the copy that it had."""

    @property
    def has_lasting_problem(self) -> bool:
        return self.is_refused or self.code == "no-space"

    @property
    def forget_at(self) -> float:
        """Return when the failures of a device that is no standby any more stop counting."""
        delay = RETRY_REFUSAL_AFTER if self.has_lasting_problem else RETRY_CANDIDATE_AFTER
        return (self.failing_since or 0.0) + delay

    def due_at(self, every: float, fresh_after: float) -> float:
        """Return when the next sync is due."""
        if self.taken_at is None or self.taken_at < fresh_after:
            return self.retry_at
        gone_at = float("inf") if self.missing_since is None else self.missing_since
        return max(self.retry_at, min(self.taken_at + every, gone_at + MISSING_COPY_TIMEOUT))

    def check_copy(self, now: float, *, is_announced: bool) -> None:
        """Forget a copy that a reachable standby has removed, or has kept as diverged."""
        if is_announced or self.taken_at is None:
            self.missing_since = None
        elif self.missing_since is None:
            self.missing_since = now
        elif now >= self.missing_since + MISSING_COPY_TIMEOUT:
            self.taken_at = self.missing_since = None


class StandbySchedule(Struct):
    """A primary's memory of its syncs since the daemon started."""

    since: float
    inherited: tuple[str, ...] = ()
    """The standbys from before the daemon started, which probably have a copy."""
    states: dict[str, StandbyState] = field(default_factory=dict)
    local: StandbyState = field(default_factory=StandbyState)
    """The syncs to this device's own copy."""
    _fresh_after: float = float("-inf")

    def expedite(self, since: float) -> None:
        """Make a sync due at once for each standby whose copy is from before ``since``."""
        if since > self._fresh_after:
            self._fresh_after = since
            for state in (*self.states.values(), self.local):
                state.retry_at = 0.0

    def is_catching_up(self, inputs: UnitInput, standbys: Collection[str]) -> bool:
        """Return whether an expedited sync is outstanding, and may succeed."""
        states = self._point_keepers(inputs, inputs.reachable.intersection(standbys))
        able = (e for e in states if not e.is_refused and e.code != "no-volumes")
        return any(each.taken_at is None or each.taken_at < self._fresh_after for each in able)

    def _point_keepers(self, inputs: UnitInput, standbys: Collection[str]) -> list[StandbyState]:
        if inputs.keeps_points and inputs.local.has_volumes:
            return [self.local]
        return [*map(self._state, standbys)]

    def lag(self, inputs: UnitInput, standbys: Collection[str], since: float) -> float | None:
        """Return the age of the newest copy: 0 if it is from after ``since``, None if unknown."""
        times = (each.taken_at for each in self._point_keepers(inputs, standbys))
        newest = max((each for each in times if each is not None), default=None)
        if newest is None:
            return None
        return 0.0 if newest >= since else round(inputs.now - newest, 1)

    def newest_sync_at(self, standbys: Collection[str]) -> float:
        """Return the time of the newest snapshot on any of these standbys; -inf if unknown."""
        times = (self._state(each).taken_at for each in standbys)
        return max((each for each in times if each is not None), default=float("-inf"))

    def choose(self, inputs: UnitInput, current: tuple[str, ...], count: int) -> tuple[str, ...]:
        """Return the devices that should have a copy."""
        now = inputs.now
        with_copy = {each.device for each in inputs.peers if each.notice.role == "copy"}
        for device in current:
            state = self.states.setdefault(device, StandbyState())
            if device in inputs.reachable:
                state.check_copy(now, is_announced=device in with_copy)
            elif inputs.has_met_peers:
                state.problem = UNREACHABLE
                state.code = "unreachable"
                state.failing_since = state.failing_since or now
        self.states = {
            device: state
            for device, state in self.states.items()
            if device in current or now < state.forget_at
        }
        allowed = [each for each in current if each in inputs.receivers]
        working = [each for each in allowed if not self._has_given_up(inputs, each, with_copy)]
        others = [e for e in inputs.receivers if e in inputs.reachable and e not in current]
        fresh = [each for each in others if not self._has_given_up(inputs, each, with_copy)]
        fresh.sort(key=lambda each: each not in with_copy)
        return tuple(sorted([*dict.fromkeys([*working, *fresh, *allowed])][:count]))

    def _state(self, device: str) -> StandbyState:
        return self.states.get(device, StandbyState())

    def _has_given_up(self, inputs: UnitInput, device: str, with_copy: set[str]) -> bool:
        state = self._state(device)
        if state.failing_since is None or device in inputs.absent_on_purpose:
            return False
        has_copy = device in with_copy or state.taken_at is not None or device in self.inherited
        is_worth_waiting = has_copy and not state.has_lasting_problem
        timeout = STANDBY_TIMEOUT if is_worth_waiting else NEW_STANDBY_TIMEOUT
        return inputs.now - state.failing_since >= timeout

    def due_times(
        self, inputs: UnitInput, standbys: tuple[str, ...], every: float
    ) -> dict[str, float]:
        """Return when each reachable standby's next sync is due."""
        states = {e: self._state(e) for e in standbys if e in inputs.reachable}
        return {device: state.due_at(every, self._fresh_after) for device, state in states.items()}

    def local_due_at(self, inputs: UnitInput) -> float:
        """Return when the next sync to the local copy is due, for the sake of its restore points.

        Return infinity if standbys take the restore points instead, or if there are no volumes yet.
        """
        if inputs.local_interval is None or not inputs.local.has_volumes:
            return float("inf")
        return self.local.due_at(inputs.local_interval, self._fresh_after)

    def record_local(self, result: OrderResult, now: float) -> None:
        """Record the end of a sync to the local copy."""
        self.local = _after_sync(self.local, result, now, MAX_PAUSE_RETRY_DELAY)

    def record(self, device: str, result: OrderResult, now: float, every: float) -> None:
        """Record the end of a sync."""
        self.states[device] = _after_sync(self._state(device), result, now, every)

    def forget_copies(self) -> None:
        """Note that the standbys' copies are not of the current data."""
        self.states = {}
        self.inherited = ()

    def is_complete(self, standbys: tuple[str, ...], count: int) -> bool:
        """Return whether enough standbys have a copy, and their last sync worked."""
        states = [self._state(each) for each in standbys]
        return sum(e.taken_at is not None and not e.problem for e in states) >= count

    def copies(self, inputs: UnitInput, standbys: tuple[str, ...]) -> tuple[CopyStatus, ...]:
        """Return the age of each standby's copy."""
        times = {each: self._state(each).taken_at for each in standbys}
        return tuple(
            CopyStatus(
                node=inputs.name(device),
                age=None if taken_at is None else round(max(0.0, inputs.now - taken_at), 1),
            )
            for device, taken_at in times.items()
        )

    def is_behind(self, standbys: tuple[str, ...], settings: Replicate, now: float) -> bool:
        """Return whether a required copy has been missing or unchanged for ``max_lag``."""
        times = [self._state(each).taken_at for each in standbys]
        times += [None] * (settings.copies - len(times))
        limit = settings.lag_limit
        return any(now - (self.since if each is None else each) > limit for each in times)

    def problem(self, inputs: UnitInput, standbys: tuple[str, ...], count: int) -> str:
        """Return why a copy is not up to date, or "". A single failure is not reported."""
        problems = [
            f"cannot copy its data to {inputs.name(device)}: {state.problem}"
            for device in standbys
            if (state := self.states.get(device)) and state.problem
            if state.code != "no-volumes" or not inputs.local.is_assigned
            if state.failures > 1 or state.code == "unreachable" or state.code in NO_POINT_CODES
        ]
        # The standbys of a new original are chosen only after its first report.
        usable = inputs.reachable.intersection(inputs.receivers).difference(self.states)
        if len(usable.union(standbys)) < count and inputs.has_met_peers:
            others = dict.fromkeys(set(inputs.receivers) - inputs.reachable, UNREACHABLE)
            why = describe_refusals(inputs, {**others, **inputs.refusals})
            problems.append(f"its data has {len(standbys)} of {count} copies: {why}")
        return "; ".join(problems)


def _after_sync(state: StandbyState, result: OrderResult, now: float, every: float) -> StandbyState:
    if not result.problem:
        return StandbyState(taken_at=result.taken_at)
    state.failures += 1
    state.problem = result.problem
    state.code = result.code
    state.is_refused = result.is_refused
    state.failing_since = (state.failing_since or now) if result.is_remote else None
    state.failed_pauses += result.has_pause_failed
    state.retry_at = now + _retry_delay(state, result, every)
    return state


def _retry_delay(state: StandbyState, result: OrderResult, every: float) -> float:
    # One failed pause may be due to a burst of writes.
    if result.has_pause_failed and state.failed_pauses > 1:
        delay = min(every, MAX_PAUSE_RETRY_DELAY) * 2.0 ** min(state.failed_pauses - 1, 20)
        return min(delay, max(every, MAX_PAUSE_RETRY_DELAY))
    # A local failure may have paused the workload, so it is repeated less often.
    delay = 2.0 ** min(state.failures - 1, 20) * (0.5 if result.is_remote else 2.0)
    return min(delay, MAX_RETRY_DELAY if result.is_remote else every)


def describe_refusals(inputs: UnitInput, reasons: dict[str, str]) -> str:
    """Return why no neighbour gets the data, given each one's reason."""
    parts = sorted(f"{inputs.name(device)}: {why}" for device, why in reasons.items())
    return join_truncated(parts, separator="; ") or "found no other device at its site so far"
