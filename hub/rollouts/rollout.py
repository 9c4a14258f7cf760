"""The rollout state machine: decides which slots get the new revision, or roll back.

Rules (docs/adr/0011-rollouts.md):

- Waves start in order and never close (`hub.rollouts.progress`). `hub.rollouts.budget`
  limits how many units change at once, and `hub.rollouts.failures` decides which
  failures count.
- Offline devices block nothing; they get the new revision when they are back.
- No update starts until the hub knows which devices are online, because an offline one
  would use up the disruption budget.
- A failure causes a rollback or a pause, as the manifest says. An abort causes a
  rollback. Once a rollback has begun, no slot gets the new revision any more.
- A blue-green rollout whose new replicas are healthy waits for the operator's promote.
- If no unit passes its health checks within the deadline, the rollout pauses. A later
  resume or promote continues it.
- A newer revision starts its own rollout, which ends this one.

This is a pure function of the signed documents, the reports and the stored memory.
Repeating a step with the same input changes nothing.
"""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from edge.legible import few
from edge.rollout.shapes import Rollout
from hub.rollouts import blame, progress, turns
from hub.rollouts.blame import FAILING_FOR, changed
from hub.rollouts.progress import Opens
from hub.rollouts.shapes import Fleet, Memory, Moment, Phase, Stage, Unit
from hub.rollouts.turns import Turns


def step(rollout: Rollout, memory: Memory | None, fleet: Fleet, now: float) -> Stage:
    """Advance the rollout to ``now``, in seconds since the epoch.

    ``memory`` is from the previous step; None for the first step or if it was lost.
    """
    updated = memory or blame.begin(fleet, now)
    inputs = Moment(rollout=rollout, fleet=fleet, memory=updated, now=now)
    inputs = replace(inputs, memory=_restart_timers(inputs))
    inputs = replace(inputs, memory=_apply_control(inputs))
    analysis = blame.judge(inputs)
    updated = _apply_verdict(replace(inputs, memory=analysis.memory), analysis.blamed)
    inputs = replace(inputs, memory=updated)
    return _step_rollback(inputs) if updated.is_back else _step_forward(inputs)


def _restart_timers(inputs: Moment) -> Memory:
    """Restart all running timers if the hub was down."""
    memory, now = inputs.memory, inputs.now
    if not memory.is_rested:
        return memory
    return changed(
        memory,
        is_rested=not inputs.is_told,
        progress_at=now,
        changing=dict.fromkeys(memory.changing, now),
        doubted=dict.fromkeys(memory.doubted, now),
    )


def _apply_control(inputs: Moment) -> Memory:
    """Apply the operator's latest control document, if it is new."""
    control, memory = inputs.fleet.control, inputs.memory
    if control is None or control.version <= memory.control:
        return memory
    memory = changed(memory, control=control.version)
    if control.action not in {"resume", "promote"}:
        return memory
    return changed(
        memory,
        paused="",
        accused=(),
        harmless=(*memory.harmless, *memory.accused),
        progress_at=inputs.now,
    )


def _apply_verdict(inputs: Moment, blamed: Sequence[Unit]) -> Memory:
    """Start a rollback or pause after a failure or an abort."""
    fleet, memory = inputs.fleet, inputs.memory
    if memory.is_back:
        return memory
    if fleet.is_aborted:
        reason = "the operator aborted it"
        return changed(memory, verdict="aborted", reason=reason, changing={})
    if not blamed:
        return memory
    reason = _failure_reason(fleet, blamed)
    if inputs.rollout.on_failure == "rollback":
        return changed(memory, verdict="failed", reason=reason, changing={})
    accused = tuple(unit.slot for unit in blamed)
    return changed(memory, paused=reason, accused=accused)


def _failure_reason(fleet: Fleet, blamed: Sequence[Unit]) -> str:
    first = min(blamed, key=lambda unit: (unit.node, unit.slot))
    why = f": {first.reason}" if first.reason else ""
    more = f" (and {len(blamed) - 1} more)" if len(blamed) > 1 else ""
    failure = f"{first.slot} failed at revision {fleet.version}"
    return f"{failure} on {first.node}{why}{more}"


def _step_rollback(inputs: Moment) -> Stage:
    """Advance the rollback of a rollout that failed or was aborted."""
    fleet, memory = inputs.fleet, inputs.memory
    candidates = [
        unit
        for unit in fleet.units
        if unit.online and unit.has_way_back and unit.assigned != fleet.fallback
        if inputs.is_told
    ]
    budget = turns.back(inputs, candidates)
    versions = {
        unit.slot: _rollback_revision(fleet, unit, budget) for unit in fleet.units
    }
    is_over = memory.phase == memory.verdict or _is_rollback_complete(inputs, budget)
    phase: Phase = "going-back"
    if is_over:
        phase = "aborted" if memory.verdict == "aborted" else "failed"
    stage = _result(inputs, phase, versions, budget)
    deadline = None if is_over else _stray_deadline(inputs)
    return _with_wake_time(stage, inputs, deadline)


def _rollback_revision(fleet: Fleet, unit: Unit, budget: Turns) -> int:
    """Return the revision that a unit runs during a rollback.

    A serving replica keeps running until its turn. An offline one is left alone, or a
    whole site would change at once on reconnecting; but it never gets the new revision.
    """
    if not unit.has_way_back:
        return 0
    is_updated = unit.has == fleet.version
    if unit.slot in budget.begins or not is_updated:
        return fleet.fallback
    return unit.assigned or fleet.fallback


def _is_rollback_complete(inputs: Moment, budget: Turns) -> bool:
    """Return whether every online unit is healthy on the old revision or timed out."""
    fleet, failing = inputs.fleet, frozenset(inputs.memory.failing)
    if inputs.now < (_stray_deadline(inputs) or 0.0):
        return False
    for unit in fleet.units:
        if not (unit.online and unit.has_way_back) or unit.slot in failing:
            continue
        since = budget.changing.get(unit.slot)
        is_starting = unit.slot in budget.begins  # it had already rolled back alone
        if since is None and fleet.is_given(unit) and not is_starting:
            return False
        if since is not None and inputs.now < inputs.given_up_at(since):
            return False
    return True


def _stray_deadline(inputs: Moment) -> float | None:
    """Return how long to wait for slots that the previous revision does not have."""
    if not any(each.online for each in inputs.fleet.strays):
        return None
    memory = inputs.memory
    started_at = max(memory.since, memory.progress_at)
    is_begun = memory.phase == "going-back"
    return inputs.given_up_at(started_at if is_begun else inputs.now)


def _step_forward(inputs: Moment) -> Stage:
    """Advance a rollout that has not failed so far."""
    halted = _pause_reason(inputs)
    updated = progress.advance(inputs, is_halted=bool(halted))
    inputs = replace(inputs, memory=updated)
    windows = _window_times(inputs)
    is_timed = inputs.is_told and not halted
    updated, deadline = progress.timed(inputs, windows, is_halted=not is_timed)
    if deadline is not None and deadline <= inputs.now:
        halted, deadline = progress.stalled(inputs, windows), None
        updated = changed(updated, paused=halted)
    inputs = replace(inputs, memory=updated)
    is_held = bool(halted or inputs.memory.doubted) and updated.verdict != "done"
    ready = [
        unit
        for unit in inputs.fleet.units
        if windows.get(unit.slot) == inputs.now and inputs.is_told and not is_held
    ]
    budget = turns.forward(inputs, ready)
    phase = _phase(
        inputs, halted, is_moving=bool(ready or budget.changing), windows=windows
    )
    reason = halted if phase == "paused" else _wait_reason(inputs)
    updated = changed(inputs.memory, reason=reason, new=_new_slots(inputs, budget))
    inputs = replace(inputs, memory=updated)
    versions = {
        u.slot: _forward_revision(inputs.fleet, u, budget) for u in inputs.fleet.units
    }
    stage = _result(inputs, phase, versions, budget)
    return _with_deadlines(stage, inputs, windows, deadline)


def _pause_reason(inputs: Moment) -> str:
    """Return why the rollout is paused, or "" if it is not."""
    control = inputs.fleet.control
    if control is not None and control.action == "pause":
        return "the operator paused it"
    return inputs.memory.paused


def _window_times(inputs: Moment) -> Opens:
    """Return the units that are ready to update, and when their windows open."""
    fleet, wave = inputs.fleet, inputs.memory.wave
    window = turns.gate(inputs.rollout, inputs.now)
    return {
        unit.slot: window.opens_for(unit)
        for unit in fleet.units
        if unit.online and unit.wave <= wave
        if not (fleet.is_given(unit) or unit.bad)
    }


def _phase(inputs: Moment, halted: str, *, is_moving: bool, windows: Opens) -> Phase:
    if inputs.memory.verdict == "done":
        return "done"
    if halted:
        return "paused"
    if progress.is_promotable(inputs):
        return "promotable"
    is_closed = any(at != inputs.now for at in windows.values())
    return "waiting" if is_closed and not is_moving else "rolling"


def _wait_reason(inputs: Moment) -> str:
    """Describe what the rollout waits for besides updating devices, or return ""."""
    fleet, memory = inputs.fleet, inputs.memory
    if memory.verdict == "done":
        alone = [unit.node for unit in fleet.units if unit.bad]
        bad = f"revision {fleet.version} failed on {few(alone)}"
        return f"{bad}, which rolled back alone" if alone else ""
    if memory.doubted:
        return f"checking whether {few(memory.doubted)} also fails on the old revision"
    if not inputs.is_told:
        return "waiting to learn which devices are online"
    if not fleet.units:
        return "no device runs it yet"
    offline = [] if progress.is_waiting(inputs) else progress.away(inputs)
    names = few(unit.node for unit in offline)
    if progress.is_promotable(inputs):
        both = f"revision {fleet.version} runs beside revision {fleet.fallback}"
        return f"{both}; offline: {names}" if offline else both
    return f"waiting for {names}: offline" if offline else ""


def _new_slots(inputs: Moment, budget: Turns) -> tuple[str, ...]:
    starting = (
        u.slot for u in inputs.fleet.units if u.slot in budget.begins and u.is_new
    )
    return tuple(dict.fromkeys((*inputs.memory.new, *starting)))


def _forward_revision(fleet: Fleet, unit: Unit, budget: Turns) -> int:
    """Return the new revision for a unit that has or gets it, else its current one."""
    is_given = fleet.is_given(unit) and unit.slot not in budget.withdrawn
    if is_given or unit.slot in budget.begins:
        return fleet.version
    if unit.has_way_back and fleet.fallback in {unit.assigned, unit.has}:
        return fleet.fallback
    for version in (unit.has, unit.assigned):
        if version not in {0, fleet.version}:
            return version
    return fleet.fallback if unit.has_way_back else 0


def _result(
    inputs: Moment, phase: Phase, versions: dict[str, int], budget: Turns
) -> Stage:
    memory = inputs.memory
    is_new_phase = phase != memory.phase
    updated = changed(
        memory,
        phase=phase,
        since=inputs.now if is_new_phase else memory.since,
        changing=budget.changing,
    )
    return Stage(
        memory=updated,
        versions=versions,
        unavailable=budget.unavailable,
        allowed=budget.allowed,
        wake_at=budget.wake_at,
    )


def _with_deadlines(
    stage: Stage, inputs: Moment, windows: Opens, deadline: float | None
) -> Stage:
    """Return the result with its deadline and its next wake-up time."""
    opens_at = min(
        (at for at in windows.values() if at and at > inputs.now), default=None
    )
    reported = opens_at if stage.memory.phase == "waiting" else deadline
    undecided = [at + FAILING_FOR for at in inputs.memory.doubted.values()]
    undecided += [inputs.given_up_at(at) for at in inputs.memory.doubted.values()]
    return replace(
        _with_wake_time(stage, inputs, opens_at, deadline, *undecided),
        deadline=reported,
    )


def _with_wake_time(stage: Stage, inputs: Moment, *times: float | None) -> Stage:
    """Return the result, set to wake at the earliest of these future times."""
    known_at = inputs.fleet.known_at
    candidates = (stage.wake_at, None if math.isinf(known_at) else known_at, *times)
    future = (each for each in candidates if each is not None and each > inputs.now)
    return replace(stage, wake_at=min(future, default=None))
