"""The rollout state machine: decides which replicas get the new revision, or roll back.

Rules (docs/adr/0011-rollouts.md):

- Waves start in order and never close (`hub.rollouts.progress`). `hub.rollouts.budget` limits how
  many replicas change at once, and `hub.rollouts.failures` decides which failures count.
- Offline devices block nothing; they get the new revision when they are back.
- No update starts until the hub knows which devices are online, because an offline one would use up
  the disruption limits.
- A failure causes a rollback or a pause, as the manifest says. An abort causes a rollback. Once a
  rollback has begun, no replica gets the new revision any more.
- A blue-green rollout whose new replicas are healthy waits for the operator's promote.
- If no replica passes its health checks within the deadline, the rollout pauses. A later resume or
  promote continues it. The deadline does not run while the hub has no broker.
- A default rollout pauses instead of rolling back once a new program has started on data, and
  continues if the failed replica recovers. Its phase is ``done`` as soon as the later devices'
  replicas are up, although a failure in the rest of their bake time still counts.
- A newer revision starts its own rollout, which ends this one.

This is a pure function of the signed documents, the reports and the stored progress. Repeating a
step with the same input changes nothing.
"""

import math
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from edge.names import workload_of
from edge.rollout.shapes import Rollout
from edge.util.text_utils import join_truncated
from hub.rollouts import failures, lagging_sites, progress
from hub.rollouts.budget import (
    UpdateSelection,
    select_replicas_to_roll_back,
    select_replicas_to_update,
)
from hub.rollouts.delays import Delays, find_delays, is_next_to_update
from hub.rollouts.failures import PREEXISTING_FAILURE_MIN_SECONDS
from hub.rollouts.models import (
    Phase,
    RolloutInput,
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
    RolloutStep,
)


def step(
    rollout: Rollout, memory: RolloutProgress | None, scope: RolloutScope, now: float
) -> RolloutStep:
    """Advance a rollout to the time ``now``, in seconds since the epoch.

    ``memory`` is the progress record from the previous step; None for the first step or if it was
    lost.
    """
    updated = memory or failures.initial_progress(scope, now)
    inputs = RolloutInput(rollout=rollout, scope=scope, memory=updated, now=now)
    inputs = replace(inputs, memory=_restart_timers(inputs))
    inputs = replace(inputs, memory=_apply_control(inputs))
    analysis = failures.analyse_failures(inputs)
    updated = _apply_verdict(replace(inputs, memory=analysis.memory), analysis.blamed)
    inputs = replace(inputs, memory=updated)
    return _step_rollback(inputs) if updated.is_rollback else _step_forward(inputs)


def _restart_timers(inputs: RolloutInput) -> RolloutProgress:
    """Return the rollout's progress with its timers reset to now, if the hub could not see reports.

    That is the case after the hub was down, and while it has no broker. That time must not count
    towards the progress deadline.
    """
    memory = inputs.memory
    now = inputs.now
    if not (memory.is_rested or math.isinf(inputs.scope.presence_known_at)):
        return memory
    return replace(
        memory,
        is_rested=not inputs.knows_online_devices,
        progress_at=now,
        changing=dict.fromkeys(memory.changing, now),
        doubted=dict.fromkeys(memory.doubted, now),
    )


def _apply_control(inputs: RolloutInput) -> RolloutProgress:
    """Apply the operator's latest pause, resume, promote or abort command, if it is new."""
    control = inputs.scope.control
    memory = inputs.memory
    if control is None or control.version <= memory.control:
        return memory
    memory = replace(memory, control=control.version)
    if control.action not in {"resume", "promote"}:
        return memory
    harmless = (*memory.harmless, *memory.accused)
    return replace(
        memory,
        paused="",
        is_wave_empty=False,
        accused=(),
        harmless=harmless,
        progress_at=inputs.now,
    )


def _apply_verdict(inputs: RolloutInput, blamed: Sequence[RolloutReplica]) -> RolloutProgress:
    """Start a rollback or pause after a failure or an abort."""
    scope = inputs.scope
    memory = inputs.memory
    has_migrated = any(unit.has_migrated for unit in scope.units)
    if has_migrated and memory.phase == "going-back" and memory.verdict == "failed":
        memory = replace(memory, verdict="")  # a device started before it learned of the rollback
    if memory.is_rollback:
        return memory
    if scope.is_aborted:
        return replace(memory, verdict="aborted", reason="the operator aborted it", changing={})
    if not blamed:
        return replace(memory, paused="", accused=()) if scope.is_default else memory
    reason = _failure_reason(scope, blamed)
    if inputs.rollout.on_failure == "rollback" and not has_migrated:
        return replace(memory, verdict="failed", reason=reason, changing={})
    accused = tuple(unit.slot for unit in blamed)
    return replace(memory, paused=reason, is_wave_empty=False, accused=accused)


def _failure_reason(scope: RolloutScope, blamed: Sequence[RolloutReplica]) -> str:
    first = min(blamed, key=lambda unit: (unit.node, unit.slot))
    why = f": {first.reason}" if first.reason else ""
    more = f" (and {len(blamed) - 1} more)" if len(blamed) > 1 else ""
    return f"{first.slot} failed at revision {scope.version} on {first.node}{why}{more}"


def _step_rollback(inputs: RolloutInput) -> RolloutStep:
    """Advance the rollback of a rollout that failed or was aborted."""
    scope = lagging_sites.with_previous_revisions(inputs)
    memory = replace(inputs.memory, awaits_only_sites=False)
    inputs = replace(inputs, scope=scope, memory=memory)
    candidates = [
        unit
        for unit in scope.units
        if unit.online and unit.can_roll_back and unit.assigned != scope.rollback_revision(unit)
        if inputs.knows_online_devices and not (unit.site_revision or _must_catch_up(scope, unit))
    ]
    budget = select_replicas_to_roll_back(inputs, candidates)
    versions = {unit.slot: _rollback_revision(scope, unit, budget) for unit in scope.units}
    is_over = memory.phase == memory.verdict or _is_rollback_complete(inputs, budget)
    phase: Phase = "going-back"
    if is_over:
        phase = "aborted" if memory.verdict == "aborted" else "failed"
    result = _result(inputs, phase, versions, budget)
    result = _with_catch_up(replace(result, delays=find_delays(inputs)), inputs)
    if is_over:
        return _with_wake_time(result, inputs)
    deadlines = _rollback_deadlines(inputs, budget).values()
    return _with_wake_time(result, inputs, _stray_deadline(inputs), *deadlines)


def _rollback_revision(scope: RolloutScope, unit: RolloutReplica, budget: UpdateSelection) -> int:
    """Return the revision that a replica should run during a rollback; 0 if it must not run.

    A replica on the new revision keeps it until ``budget`` selects it, within the disruption
    limits. That includes offline replicas, so that a site does not roll back all at once when it
    reconnects. A replica that is older than the rollback target may stay as it is. All others get
    the old revision.
    """
    if not unit.can_roll_back:
        return 0
    if unit.site_revision:
        return unit.site_revision
    if _must_catch_up(scope, unit):
        return unit.running
    is_updated = unit.running == scope.version
    if unit.slot in budget.starting or not is_updated:
        return scope.rollback_revision(unit)
    return unit.assigned or scope.rollback_revision(unit)


def _must_catch_up(scope: RolloutScope, unit: RolloutReplica) -> bool:
    """Return whether a replica is older than the rollback target, and a rollback must leave it so.

    For this replica, the target would be an update, which must wait for its site's update window.
    `hub.rollouts.lagging_sites` schedules that update.
    """
    is_behind = unit.is_behind(scope.fallback) and unit.assigned < scope.fallback
    return scope.lets_sites_wait and is_behind


def _with_catch_up(result: RolloutStep, inputs: RolloutInput) -> RolloutStep:
    """Extend a rollout step with the lagging replicas that now update to the rollback target."""
    is_updating = bool(result.memory.changing)
    selection = lagging_sites.select_replicas_to_catch_up(inputs, is_updating=is_updating)
    result = replace(
        result,
        memory=replace(result.memory, catching_up=selection.changing),
        versions={**result.versions, **dict.fromkeys(selection.starting, inputs.scope.fallback)},
    )
    return _with_wake_time(result, inputs, selection.wake_at)


def _is_rollback_complete(inputs: RolloutInput, budget: UpdateSelection) -> bool:
    """Return whether every online replica is healthy on the old revision or timed out.

    Once a copy of a leader's data has timed out, the site's other copies are not awaited. Their
    devices keep the new revision for as long as the site needs them.
    """
    scope = inputs.scope
    failing = scope.with_dependants(inputs.memory.failing)
    if inputs.now < (_stray_deadline(inputs) or 0.0):
        return False
    deadlines = _rollback_deadlines(inputs, budget)
    late = (e for e in scope.units if inputs.now >= deadlines.get(e.slot, math.inf))
    halted = {(workload_of(each.slot), each.site) for each in late if each.has_leader}
    for unit in scope.units:
        if not (unit.online and unit.can_roll_back) or unit.slot in failing:
            continue
        if (workload_of(unit.slot), unit.site) in halted:
            continue
        if unit.has_failed_target and unit.running != scope.version:
            continue  # it failed on the rollback target before, and will not become healthy there
        deadline = deadlines.get(unit.slot)
        is_starting = unit.slot in budget.starting  # it had already rolled back alone
        if deadline is None and scope.has_new_revision(unit) and not is_starting:
            return False
        if deadline is not None and inputs.now < deadline:
            return False
    return True


def _rollback_deadlines(inputs: RolloutInput, budget: UpdateSelection) -> dict[str, float]:
    """Return until when a rollback waits for each replica to become healthy.

    A replica that fails on the old revision too, as after a bad migration, needs an operator.
    """
    changing = budget.changing
    deadlines = {slot: inputs.progress_deadline_from(at) for slot, at in changing.items()}
    for slot in inputs.scope.broken_after_rollback.intersection(changing):
        deadlines[slot] = min(deadlines[slot], changing[slot] + PREEXISTING_FAILURE_MIN_SECONDS)
    return deadlines


def _stray_deadline(inputs: RolloutInput) -> float | None:
    """Return until when a rollback waits for replicas that exist only in the new revision."""
    if not any(each.online for each in inputs.scope.strays):
        return None
    memory = inputs.memory
    started_at = max(memory.since, memory.progress_at)
    is_begun = memory.phase == "going-back"
    return inputs.progress_deadline_from(started_at if is_begun else inputs.now)


def _step_forward(inputs: RolloutInput) -> RolloutStep:
    """Advance a rollout that has not failed so far."""
    # A replica that cannot be updated without its dependency must not stall the other sites.
    units = (replace(e, online=False) if e.missing_need else e for e in inputs.scope.units)
    inputs = replace(inputs, scope=replace(inputs.scope, units=tuple(units)))
    inputs = replace(inputs, memory=progress.resume_refilled_wave(inputs))
    halted = _pause_reason(inputs)
    updated = progress.advance_waves(inputs, is_halted=bool(halted))
    inputs = replace(inputs, memory=updated)
    delays = find_delays(inputs)
    is_timed = inputs.knows_online_devices and not halted
    updated, deadline = progress.update_progress_deadline(inputs, delays, is_halted=not is_timed)
    if deadline is not None and deadline <= inputs.now:
        halted = progress.stall_reason(inputs, delays)
        deadline = None
        is_empty = not progress.active_units(inputs, delays) or progress.awaits_start(inputs)
        updated = replace(updated, paused=halted, is_wave_empty=is_empty)
    inputs = replace(inputs, memory=updated)
    is_held = bool(halted or inputs.memory.doubted) and updated.verdict != "done"
    candidates = inputs.scope.units if inputs.knows_online_devices and not is_held else ()
    ready = [e for e in candidates if is_next_to_update(inputs, e) and e.slot not in delays]
    ready = [unit for unit in ready if not unit.site_revision]
    budget = select_replicas_to_update(inputs, ready)
    phase = _phase(inputs, halted, is_moving=bool(ready or budget.changing), delays=delays)
    reason = halted if phase == "paused" else _wait_reason(inputs)
    versions = {
        unit.slot: unit.site_revision or _forward_revision(inputs, unit, budget)
        for unit in inputs.scope.units
    }
    updated = replace(
        inputs.memory,
        reason=reason,
        new=_new_slots(inputs, versions),
        previous=lagging_sites.record_previous_revisions(inputs, versions),
        awaits_only_sites=not halted and progress.awaits_only_sites(inputs, delays),
    )
    inputs = replace(inputs, memory=updated)
    result = replace(_result(inputs, phase, versions, budget), delays=delays)
    if not is_held:
        result = _with_catch_up(result, inputs)
    return _with_deadlines(result, inputs, delays, deadline)


def _pause_reason(inputs: RolloutInput) -> str:
    """Return why the rollout is paused, or "" if it is not."""
    control = inputs.scope.control
    if control is not None and control.action == "pause":
        return "the operator paused it"
    return inputs.memory.paused


def _phase(inputs: RolloutInput, halted: str, *, is_moving: bool, delays: Delays) -> Phase:
    if inputs.memory.verdict == "done":
        return "done"
    if halted:
        return "paused"
    if progress.has_reached_all(inputs):
        return "done"
    if progress.is_promotable(inputs):
        return "promotable"
    return "waiting" if delays and not is_moving else "rolling"


def _wait_reason(inputs: RolloutInput) -> str:
    """Return an explanation of the rollout's status for users, or "" if it needs none."""
    scope = inputs.scope
    memory = inputs.memory
    if memory.verdict == "done":
        return _describe_local_failures(scope)
    if memory.doubted:
        return f"checking whether {join_truncated(memory.doubted)} also fails on the old revision"
    if not inputs.knows_online_devices:
        return "waiting to learn which devices are online"
    if not scope.units:
        pinned = f"no replica is on a device that can run revision {scope.version}"
        unused = (
            "every site is held" if scope.has_held_sites else "no device runs this deployment yet"
        )
        return pinned if scope.has_pinned else unused
    return _describe_awaited_replicas(inputs)


def _describe_awaited_replicas(inputs: RolloutInput) -> str:
    scope = inputs.scope
    if closed := progress.replicas_awaiting_hours(inputs):
        replicas = join_truncated(f"{each.slot}: {each.reason}" for each in closed)
        return f"waiting for operating hours, and continues by itself; {replicas}"
    is_checking = progress.awaits_health_checks(inputs)
    offline = [] if is_checking else progress.offline_pending_replicas(inputs)
    offline = [each for each in offline if not each.awaits_site]  # its switch names that wait
    absent = (f"{e.missing_need} at {e.site}" if e.missing_need else e.node for e in offline)
    names = join_truncated(dict.fromkeys(absent))
    if progress.is_promotable(inputs):
        both = f"revision {scope.version} runs beside revision {scope.fallback}"
        return f"{both}; offline: {names}" if offline else both
    cause = "offline or unschedulable" if any(e.missing_need for e in offline) else "offline"
    return f"waiting for {names}: {cause}" if offline else ""


def _describe_local_failures(scope: RolloutScope) -> str:
    """Name the devices on which a finished revision failed. Some may have no rollback target."""
    failed = [unit for unit in scope.units if unit.bad]
    if not failed:
        return ""
    text = f"revision {scope.version} failed on {join_truncated(sorted({e.node for e in failed}))}"
    if remaining := sorted({e.node for e in failed if not 0 < e.running < scope.version}):
        return f"{text} and is not rolled back on {join_truncated(remaining)}"
    return f"{text} and was rolled back only there"


def _new_slots(inputs: RolloutInput, versions: Mapping[str, int]) -> tuple[str, ...]:
    """Return the IDs of the replicas that start for the first time during this rollout.

    That includes those that start on the old revision.
    """
    assigned = (unit for unit in inputs.scope.units if versions[unit.slot])
    new = (unit.slot for unit in assigned if unit.is_first_start_on_device)
    return tuple(dict.fromkeys((*inputs.memory.new, *new)))


def _forward_revision(inputs: RolloutInput, unit: RolloutReplica, budget: UpdateSelection) -> int:
    """Return the revision that a replica should run while its rollout is moving forward."""
    scope = inputs.scope
    is_reverted = unit.leaves_failed_device and unit.running != scope.version
    if is_reverted and unit.can_roll_back and inputs.memory.accused:
        return scope.fallback  # its next device must not retry what has paused the rollout
    is_given = scope.has_new_revision(unit) and unit.slot not in budget.withdrawn
    is_released = scope.is_default and inputs.memory.verdict == "done"  # also to offline devices
    if is_given or is_released or unit.slot in budget.starting:
        return scope.version
    is_superseded = scope.fallback < unit.assigned < scope.version
    may_have_started = is_superseded and not unit.is_report_current
    if may_have_started and unit.running == scope.fallback and unit.assigned not in scope.abandoned:
        # The rollback target must not open that revision's data. A device that has yet to start the
        # revision now refuses it.
        return unit.assigned
    has_fallback = scope.fallback in {unit.assigned, unit.running}
    if unit.can_roll_back and (has_fallback or unit.running in scope.abandoned):
        return scope.fallback
    for version in (unit.running, unit.assigned):
        if version not in {0, scope.version}:
            return version
    return scope.fallback if unit.can_roll_back else 0


def _result(
    inputs: RolloutInput, phase: Phase, versions: dict[str, int], budget: UpdateSelection
) -> RolloutStep:
    memory = inputs.memory
    since = memory.since if phase == memory.phase else inputs.now
    return RolloutStep(
        memory=replace(memory, phase=phase, since=since, changing=budget.changing),
        versions=versions,
        unavailable=budget.unavailable,
        allowed=budget.allowed,
        wake_at=budget.wake_at,
    )


def _with_deadlines(
    result: RolloutStep, inputs: RolloutInput, delays: Delays, deadline: float | None
) -> RolloutStep:
    """Add the progress deadline and the next wake-up time to a rollout step's result."""
    opens_at = min((each.opens_at for each in delays.values() if each.opens_at), default=None)
    reported = opens_at if result.memory.phase == "waiting" else deadline
    undecided = [at + PREEXISTING_FAILURE_MIN_SECONDS for at in inputs.memory.doubted.values()]
    undecided += [inputs.progress_deadline_from(at) for at in inputs.memory.doubted.values()]
    reconnect_by = progress.reconnect_deadline(inputs)
    result = _with_wake_time(result, inputs, opens_at, deadline, reconnect_by, *undecided)
    return replace(result, deadline=reported)


def _with_wake_time(result: RolloutStep, inputs: RolloutInput, *times: float | None) -> RolloutStep:
    """Set a rollout step's wake-up time to the earliest of these future times."""
    known_at = inputs.scope.presence_known_at
    candidates = (result.wake_at, None if math.isinf(known_at) else known_at, *times)
    future = (each for each in candidates if each is not None and each > inputs.now)
    return replace(result, wake_at=min(future, default=None))
