"""Tracks a rollout's progress: the current wave and the progress deadline.

A wave starts when the new revision has passed its health checks on every online device
of the earlier waves, and there are enough proofs for the next wave's devices
(`edge.rollout`). An operator's promote starts it regardless. Nothing is waited for
beyond the deadline, except offline devices, their share of the disruption budget, and
closed windows. A blue-green rollout is done only when the operator promotes it.
"""

from collections.abc import Iterable, Mapping

from edge.legible import few
from edge.rollout import strategies
from edge.trust import evidence
from edge.trust.evidence import Seen
from hub.rollouts.blame import changed
from hub.rollouts.shapes import Memory, Moment, Unit

Opens = Mapping[str, float | None]
"""Slot that is ready to update → when its window opens, or None for never."""


def advance(inputs: Moment, *, is_halted: bool) -> Memory:
    """Return the memory with all possible waves started, and done if complete.

    A paused rollout never completes, or devices that come back would update at once.
    """
    fleet, memory = inputs.fleet, inputs.memory
    wave = memory.wave if is_halted else _current_wave(inputs)
    proved = sum(unit.proved for unit in fleet.units)
    has_moved = proved > memory.proved or wave > memory.wave
    is_last = wave >= len(inputs.rollout.waves) - 1
    is_pending = is_halted or memory.doubted or any(_awaited(inputs, wave))
    is_done = is_last and proved and not (is_pending or has_two_sets(inputs))
    return changed(
        memory,
        wave=wave,
        proved=proved,
        progress_at=inputs.now if has_moved else memory.progress_at,
        verdict="done" if is_done else memory.verdict,
    )


def timed(
    inputs: Moment, windows: Opens, *, is_halted: bool
) -> tuple[Memory, float | None]:
    """Return the updated memory and the progress deadline, or None if there is none.

    The timer restarts whenever a unit starts or passes its health checks, and when
    there is a unit to wait for again.
    """
    memory = inputs.memory
    if is_halted or not _is_timed(inputs, windows):
        return changed(memory, is_timed=False), None
    if not memory.is_timed:
        memory = changed(memory, is_timed=True, progress_at=inputs.now)
    started = _start_times(inputs, _active_units(inputs, windows))
    return memory, inputs.given_up_at(max([memory.progress_at, *started]))


def _start_times(inputs: Moment, active: Iterable[Unit]) -> Iterable[float]:
    """Return when the units that are updating started.

    A unit that waits for an offline unit's share of the budget starts when that times
    out.
    """
    fleet, changing = inputs.fleet, inputs.memory.changing
    if any(fleet.is_given(unit) for unit in active):
        return changing.values()
    offline = (u.slot for u in fleet.units if u.slot in changing and not u.online)
    free_at = {slot: inputs.given_up_at(changing[slot]) for slot in offline}
    return {**changing, **free_at}.values()


def stalled(inputs: Moment, windows: Opens) -> str:
    """Describe the units that missed the progress deadline."""
    rollout, fleet = inputs.rollout, inputs.fleet
    active = _active_units(inputs, windows)
    if not active:
        wave = inputs.memory.wave + 1
        return f"no device in wave {wave} can verify revision {fleet.version}"
    details = few(
        f"{each.slot} on {each.node}: {_describe(each, is_given=fleet.is_given(each))}"
        for each in active
    )
    deadline = f"{rollout.progress_deadline:g} s"
    return f"no replica passed its health checks within {deadline}: {details}"


def away(inputs: Moment) -> list[Unit]:
    """Return the offline units in started waves that have not passed health checks."""
    excused, wave = inputs.memory.excused, inputs.memory.wave
    return [
        unit
        for unit in inputs.fleet.units
        if unit.wave <= wave and not (unit.online or unit.proved)
        if unit.slot not in excused
    ]


def is_waiting(inputs: Moment) -> bool:
    """Return whether an online unit has yet to pass its health checks."""
    return any(_awaited(inputs, inputs.memory.wave))


def has_two_sets(inputs: Moment) -> bool:
    """Return whether the old (blue) replicas stay until the operator promotes."""
    control = inputs.fleet.control
    is_promoted = control is not None and control.action == "promote"
    return strategies.of(inputs.rollout.strategy).has_two_sets and not is_promoted


def is_promotable(inputs: Moment) -> bool:
    """Return whether the new (green) replicas are healthy on all online devices."""
    memory = inputs.memory
    is_pending = memory.verdict or memory.paused or memory.doubted or is_waiting(inputs)
    return has_two_sets(inputs) and memory.proved > 0 and not is_pending


def _current_wave(inputs: Moment) -> int:
    rollout, fleet, memory = inputs.rollout, inputs.fleet, inputs.memory
    last = len(rollout.waves) - 1
    wave, control = min(max(0, memory.wave), last), fleet.control
    if control is not None:
        wave = max(wave, min(control.wave, last))
    frontier = min((unit.wave for unit in _awaited(inputs, last)), default=last + 1)
    if wave >= min(frontier, last):
        return wave
    results = seen(fleet.units)
    while wave < min(frontier, last) and evidence.is_enough(
        fleet.deployment, rollout, wave + 1, results
    ):
        wave += 1
    return wave


def _awaited(inputs: Moment, wave: int) -> Iterable[Unit]:
    """Yield the online units up to a wave that have not passed health checks."""
    excused = inputs.memory.excused
    for unit in inputs.fleet.units:
        if unit.wave > wave or unit.proved or not unit.online:
            continue
        if unit.slot not in excused:
            yield unit


def _is_timed(inputs: Moment, windows: Opens) -> bool:
    """Return whether the progress deadline applies: some unit could make progress."""
    is_over = inputs.memory.verdict or is_promotable(inputs)
    if is_over or not inputs.fleet.units:
        return False
    is_closed = any(at != inputs.now for at in windows.values())
    return bool(_active_units(inputs, windows)) or not (is_closed or away(inputs))


def _active_units(inputs: Moment, windows: Opens) -> list[Unit]:
    """Return the units that could pass their health checks now."""
    fleet, wave = inputs.fleet, inputs.memory.wave
    return [
        unit
        for unit in _awaited(inputs, wave)
        if fleet.is_given(unit) or windows.get(unit.slot) == inputs.now
    ]


def seen(units: Iterable[Unit]) -> tuple[Seen, ...]:
    """Return each device's result for the revision, as other devices would read it."""
    by_node: dict[str, Seen] = {}
    for unit in units:
        before = by_node.get(unit.node, Seen(node=unit.node))
        bad = before.bad or unit.bad
        proved = (before.proved or unit.proved) and not bad
        by_node[unit.node] = Seen(node=unit.node, proved=proved, bad=bad)
    return tuple(by_node.values())


def _describe(unit: Unit, *, is_given: bool) -> str:
    why = f" ({unit.reason})" if unit.reason else ""
    if not is_given:
        return "waits for its turn"
    state = (
        "healthy, but not for long enough" if unit.healthy else unit.state or "silent"
    )
    return f"{state}{why}"
