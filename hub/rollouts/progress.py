"""Tracks a rollout's progress: the current wave and the progress deadline.

A wave starts when the new revision has passed its health checks on every online device of the
earlier waves, and there are enough signed health reports for the next wave's devices
(`edge.rollout`). An operator's promote starts it regardless. Nothing is waited for beyond the
deadline, except offline devices, their share of the disruption budget, and closed windows. A
blue-green rollout is done only when the operator promotes it.
"""

from collections.abc import Iterable, Mapping

from edge.rollout import strategies
from edge.text_utils import join_truncated
from edge.trust import evidence
from edge.trust.evidence import Seen
from hub.rollouts.failures import update_rollout_progress
from hub.rollouts.models import RolloutInput, RolloutReplica, StoredRolloutProgress

MaintenanceStartByReplica = Mapping[str, float | None]
"""Replica that is ready to update → when its window opens, or None for never."""


def advance_waves(inputs: RolloutInput, *, is_halted: bool) -> StoredRolloutProgress:
    """Start every rollout wave that may start, and mark the rollout done if it is complete.

    A paused rollout never completes, or devices that come back would update at once.
    """
    scope, memory = inputs.scope, inputs.memory
    wave = memory.wave if is_halted else _current_wave(inputs)
    proved = sum(unit.proved for unit in scope.units)
    has_moved = proved > memory.proved or wave > memory.wave
    is_last = wave >= len(inputs.rollout.waves) - 1
    is_pending = is_halted or memory.doubted or any(_awaited(inputs, wave))
    is_done = is_last and proved and not (is_pending or awaits_manual_promotion(inputs))
    return update_rollout_progress(
        memory,
        wave=wave,
        proved=proved,
        progress_at=inputs.now if has_moved else memory.progress_at,
        verdict="done" if is_done else memory.verdict,
    )


def update_progress_deadline(
    inputs: RolloutInput, windows: MaintenanceStartByReplica, *, is_halted: bool
) -> tuple[StoredRolloutProgress, float | None]:
    """Return a rollout's updated progress record and its progress deadline, if it has one.

    The timer restarts whenever a replica starts or passes its health checks, and when there is a
    replica to wait for again.
    """
    memory = inputs.memory
    if is_halted or not _is_timed(inputs, windows):
        return update_rollout_progress(memory, is_timed=False), None
    if not memory.is_timed:
        memory = update_rollout_progress(memory, is_timed=True, progress_at=inputs.now)
    started = _start_times(inputs, _active_units(inputs, windows))
    return memory, inputs.progress_deadline_from(max([memory.progress_at, *started]))


def _start_times(inputs: RolloutInput, active: Iterable[RolloutReplica]) -> Iterable[float]:
    """Return when the replicas that are being updated started.

    A replica may wait for the disruption budget that an offline replica holds. It starts when the
    offline one times out.
    """
    scope, changing = inputs.scope, inputs.memory.changing
    if any(scope.has_new_revision(unit) for unit in active):
        return changing.values()
    offline = (u.slot for u in scope.units if u.slot in changing and not u.online)
    free_at = {slot: inputs.progress_deadline_from(changing[slot]) for slot in offline}
    return {**changing, **free_at}.values()


def stall_reason(inputs: RolloutInput, windows: MaintenanceStartByReplica) -> str:
    """Describe the replicas that missed the rollout's progress deadline."""
    rollout, scope = inputs.rollout, inputs.scope
    active = _active_units(inputs, windows)
    if not active:
        wave = inputs.memory.wave + 1
        return f"no device in wave {wave} can run health checks on revision {scope.version}"
    details = join_truncated(
        f"{each.slot} on {each.node}: {_describe(each, is_given=scope.has_new_revision(each))}"
        for each in active
    )
    deadline = f"{rollout.progress_deadline:g} s"
    return f"no replica passed its health checks within {deadline}: {details}"


def offline_pending_replicas(inputs: RolloutInput) -> list[RolloutReplica]:
    """Return the offline replicas in started waves that have not passed health checks."""
    excused, wave = inputs.memory.ignored_replica_ids, inputs.memory.wave
    return [
        unit
        for unit in inputs.scope.units
        if unit.wave <= wave and not (unit.online or unit.proved or unit.slot in excused)
    ]


def awaits_health_checks(inputs: RolloutInput) -> bool:
    """Return whether a replica on an online device has yet to pass its health checks."""
    return any(_awaited(inputs, inputs.memory.wave))


def awaits_manual_promotion(inputs: RolloutInput) -> bool:
    """Return whether the old (blue) replicas stay until the operator promotes."""
    control = inputs.scope.control
    is_promoted = control is not None and control.action == "promote"
    return strategies.get_strategy(inputs.rollout.strategy).has_two_sets and not is_promoted


def is_promotable(inputs: RolloutInput) -> bool:
    """Return whether the new (green) replicas are healthy on all online devices."""
    memory = inputs.memory
    is_pending = memory.verdict or memory.paused or memory.doubted or awaits_health_checks(inputs)
    return awaits_manual_promotion(inputs) and memory.proved > 0 and not is_pending


def _current_wave(inputs: RolloutInput) -> int:
    rollout, scope, memory = inputs.rollout, inputs.scope, inputs.memory
    last = len(rollout.waves) - 1
    wave, control = min(max(0, memory.wave), last), scope.control
    if control is not None:
        wave = max(wave, min(control.wave, last))
    frontier = min((unit.wave for unit in _awaited(inputs, last)), default=last + 1)
    if wave >= min(frontier, last):
        return wave
    results = health_results_by_device(scope.units)
    while wave < min(frontier, last) and evidence.is_enough(
        scope.deployment, rollout, wave + 1, results
    ):
        wave += 1
    return wave


def _awaited(inputs: RolloutInput, wave: int) -> Iterable[RolloutReplica]:
    """Yield the online replicas, up to a wave, that have not passed their health checks."""
    excused = inputs.memory.ignored_replica_ids
    for unit in inputs.scope.units:
        if unit.wave <= wave and unit.online and not (unit.proved or unit.slot in excused):
            yield unit


def _is_timed(inputs: RolloutInput, windows: MaintenanceStartByReplica) -> bool:
    """Return whether the progress deadline applies: some replica could make progress."""
    is_over = inputs.memory.verdict or is_promotable(inputs)
    if is_over or not inputs.scope.units:
        return False
    is_closed = any(at != inputs.now for at in windows.values())
    return bool(_active_units(inputs, windows)) or not (
        is_closed or offline_pending_replicas(inputs)
    )


def _active_units(inputs: RolloutInput, windows: MaintenanceStartByReplica) -> list[RolloutReplica]:
    """Return the replicas that could pass their health checks now."""
    scope, wave = inputs.scope, inputs.memory.wave
    return [
        unit
        for unit in _awaited(inputs, wave)
        if scope.has_new_revision(unit) or windows.get(unit.slot) == inputs.now
    ]


def health_results_by_device(units: Iterable[RolloutReplica]) -> tuple[Seen, ...]:
    """Return whether the revision passed or failed on each device, as other devices see it."""
    by_node: dict[str, Seen] = {}
    for unit in units:
        before = by_node.get(unit.node, Seen(node=unit.node))
        bad = before.bad or unit.bad
        proved = (before.proved or unit.proved) and not bad
        by_node[unit.node] = Seen(node=unit.node, proved=proved, bad=bad)
    return tuple(by_node.values())


def _describe(unit: RolloutReplica, *, is_given: bool) -> str:
    why = f" ({unit.reason})" if unit.reason else ""
    if not is_given:
        return "waits for its turn"
    state = "healthy, but not for long enough" if unit.healthy else unit.state or "silent"
    return f"{state}{why}"
