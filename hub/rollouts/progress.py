"""Tracks a rollout's progress: the current wave and the progress deadline.

A wave starts when the new revision has passed its health checks on every online device of the
earlier waves, and there are enough signed health reports for the next wave's devices
(`edge.rollout`). An operator's promote starts it regardless. A blue-green rollout is done only when
the operator promotes it.

The progress deadline does not run while the rollout waits only for:

- offline devices, or the share of the disruption limits that they use up;
- an update window or a busy application;
- a workload's operating hours, or the sensor readings that ``fail_on`` needs.

A default rollout has no progress deadline, because no setting limits the time for a download.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from edge.model.conditions import COPIES_HOLD, UNVERIFIED_STOPPED
from edge.names import workload_of
from edge.rollout import strategies
from edge.trust import evidence, rule_evidence
from edge.trust.evidence import Seen
from edge.trust.rule_evidence import WorkloadPass
from edge.util.text_utils import join_truncated
from hub.fleet.devices import RECONNECT_TIMEOUT
from hub.rollouts.delays import Delays
from hub.rollouts.models import RolloutInput, RolloutProgress, RolloutReplica


def advance_waves(inputs: RolloutInput, *, is_halted: bool) -> RolloutProgress:
    """Start every rollout wave that may start, and mark the rollout done if it is complete.

    A paused rollout is never marked done. If it were, offline devices would update as soon as they
    came back.
    """
    scope = inputs.scope
    memory = inputs.memory
    wave = memory.wave if is_halted else _current_wave(inputs)
    proved = sum(unit.proved for unit in scope.units)
    has_moved = proved > memory.proved or wave > memory.wave
    is_last = wave >= len(inputs.rollout.waves) - 1
    is_reconnecting = inputs.now < reconnect_deadline(inputs)
    is_pending = is_halted or is_reconnecting or memory.doubted or any(_awaited(inputs, wave))
    is_done = is_last and not (is_pending or awaits_manual_promotion(inputs)) and _is_tested(inputs)
    return replace(
        memory,
        wave=wave,
        proved=proved,
        progress_at=inputs.now if has_moved else memory.progress_at,
        verdict="done" if is_done else memory.verdict,
    )


def has_reached_all(inputs: RolloutInput) -> bool:
    """Return whether a default rollout has passed on its first devices, and is up on the others."""
    scope = inputs.scope
    awaited = list(_awaited(inputs, inputs.memory.wave))
    if not (scope.is_default and awaited):
        return False
    passed = {workload_of(unit.slot) for unit in scope.units if unit.proved}
    return all(
        unit.running == scope.version
        and not (unit.bad or unit.has_restarted)
        and (unit.is_outside_hours or (unit.healthy and workload_of(unit.slot) in passed))
        for unit in awaited
    )


def awaits_only_sites(inputs: RolloutInput, delays: Delays) -> bool:
    """Return whether a rollout is complete, except for sites that delay their own update.

    The last wave must be open, and each remaining replica must wait for one of these:

    - Its update window, or a busy application.
    - Sensor readings for ``fail_on``, which an idle production line does not send. Its workload
      must have passed on another device.
    """
    memory = inputs.memory
    last = len(inputs.rollout.waves) - 1
    # An unchanged workload has passed in the rollback target.
    tested = {workload_of(e.slot) for e in inputs.scope.units if e.is_proof or e.is_unchanged}
    idle = (each for each in inputs.scope.units if each.awaited_rules and each.online)
    waiting = {each.slot for each in idle if workload_of(each.slot) in tested}
    if not inputs.scope.is_emergency:  # or a device has yet to report that its wait has ended
        waiting.update(delays)
    if not (inputs.scope.lets_sites_wait and waiting) or memory.wave < last or memory.verdict:
        return False
    if memory.doubted or awaits_manual_promotion(inputs):
        return False
    if any(each.cause == COPIES_HOLD for each in delays.values()):
        return False  # the site has not chosen that wait
    return _is_tested(inputs) and all(unit.slot in waiting for unit in _awaited(inputs, last))


def reconnect_deadline(inputs: RolloutInput) -> float:
    """Return until when a rollout waits for the devices that may only appear to be offline.

    A hub that loses its uplink sees all devices leave one by one, and later return one by one.
    """
    units = inputs.scope.units
    pending = [unit for unit in units if not (unit.online or unit.proved)]
    deadline = max((unit.reconnect_by for unit in pending), default=0.0)
    if inputs.memory.verdict:
        return deadline
    sites = {unit.site for unit in pending}
    offline = [unit for unit in units if unit.site in sites and not unit.online]
    if left_at := max((unit.presence_since for unit in offline), default=0.0):
        connected = (unit.presence_since for unit in units if unit.online)
        reachable_since = min(connected, default=inputs.now)
        return max(deadline, max(left_at, reachable_since) + RECONNECT_TIMEOUT)
    return deadline


def _is_tested(inputs: RolloutInput) -> bool:
    """Return whether a replica passed, on a device that did not go offline before it finished."""
    if not inputs.scope.has_canaries:
        return True  # a site is tested when its hold or stop ends
    unfinished = {unit.node for unit in offline_pending_replicas(inputs)}
    units = _conclusive_units(inputs)
    testers = [unit for unit in units if not unit.is_unchanged] or units
    return any(unit.proved and unit.node not in unfinished for unit in testers)


def _conclusive_units(inputs: RolloutInput) -> list[RolloutReplica]:
    """Return the replicas whose health says something about the new revision.

    Held and stopped replicas are left out, and so are those at a site that lacks a dependency.
    """
    halted = {unit.site for unit in inputs.scope.units if unit.missing_need}
    return [e for e in inputs.scope.units if not (e.site in halted or e.is_canary_exempt)]


def update_progress_deadline(
    inputs: RolloutInput, delays: Delays, *, is_halted: bool
) -> tuple[RolloutProgress, float | None]:
    """Return a rollout's updated progress, and the time at which it counts as stalled, if any.

    The timer restarts whenever a replica starts or passes its health checks, and after any period
    in which no replica could make progress. A wave whose devices were revoked stalls at once, and
    so does one that lacks only unschedulable replicas.
    """
    memory = inputs.memory
    if is_halted or not _is_timed(inputs, delays):
        return replace(memory, is_timed=False), None
    if not memory.is_timed:
        memory = replace(memory, is_timed=True, progress_at=inputs.now)
    active = active_units(inputs, delays)
    if not active and (_revoked_wave_devices(inputs) or _unschedulable_canaries(inputs)):
        return memory, inputs.now
    started = _start_times(inputs, active)
    return memory, inputs.progress_deadline_from(max([memory.progress_at, *started]))


def _revoked_wave_devices(inputs: RolloutInput) -> list[str]:
    """Return the current wave's revoked devices, if the wave cannot pass without them."""
    rollout = inputs.rollout
    scope = inputs.scope
    wave = inputs.memory.wave
    if not scope.revoked or wave >= len(rollout.waves) - 1:
        return []
    named = set(rollout.waves[wave].nodes)
    remaining = [Seen(node=each, proved=True) for each in named - scope.revoked]
    can_pass = evidence.is_enough(scope.deployment, rollout, wave + 1, remaining)
    return [] if can_pass else sorted(named & scope.revoked)


def _start_times(inputs: RolloutInput, active: Iterable[RolloutReplica]) -> Iterable[float]:
    """Return the times from which the progress deadline counts, one for each replica in an update.

    Normally that is when its update began. But a replica that went offline during its update uses
    up the disruption limits until it times out. If all ``active`` replicas still wait for their
    turn, the time of that timeout is returned. Otherwise the rollout would pause before they could
    start.
    """
    scope = inputs.scope
    changing = inputs.memory.changing
    if any(scope.has_new_revision(unit) for unit in active):
        return changing.values()
    offline = (u.slot for u in scope.units if u.slot in changing and not u.online)
    free_at = {slot: inputs.progress_deadline_from(changing[slot]) for slot in offline}
    return {**changing, **free_at}.values()


def stall_reason(inputs: RolloutInput, delays: Delays) -> str:
    """Describe the replicas that missed the rollout's progress deadline."""
    rollout = inputs.rollout
    scope = inputs.scope
    active = active_units(inputs, delays)
    if not active and (canaries := join_truncated(_unschedulable_canaries(inputs))):
        problem = f"cannot schedule {canaries}, so later sites would get an untested workload"
        return f"{problem}; see `edgectl why`, deploy with another first site, or promote"
    if not active and (untestable := [e for e in scope.units if e.unverified == "clock"]):
        causes = join_truncated(f"{e.slot} on {e.node}: {e.reason}" for e in untestable)
        return f"cannot test {causes}; repair that device, or deploy again to choose another"
    started = (e for e in scope.units if e.wave <= inputs.memory.wave and not e.is_unchanged)
    if not active and (unplugged := [each for each in started if each.lacks_hardware]):
        causes = join_truncated(f"{e.slot} on {e.node}: {e.reason}" for e in unplugged)
        return (
            f"cannot test {causes}; connect the hardware, or deploy again to choose other devices"
        )
    if not active:
        revoked = _revoked_wave_devices(inputs)
        cause = f"{join_truncated(revoked)} {'were' if revoked[1:] else 'was'} revoked, so "
        return f"{cause if revoked else ''}{_empty_wave_reason(inputs)}"
    details = join_truncated(
        f"{each.slot} on {each.node}: {_describe(each, is_given=scope.has_new_revision(each))}"
        for each in active
    )
    deadline = f"{rollout.progress_deadline:g} s"
    return f"no replica passed its health checks within {deadline}: {details}"


def resume_refilled_wave(inputs: RolloutInput) -> RolloutProgress:
    """End a pause that an empty wave caused, once the wave has a replica to test again."""
    memory = inputs.memory
    if not memory.is_wave_empty or awaits_start(inputs):
        return memory
    if awaits_health_checks(inputs) or offline_pending_replicas(inputs):
        return replace(memory, paused="", is_wave_empty=False, is_timed=False)
    return memory


def awaits_start(inputs: RolloutInput) -> bool:
    """Return whether a replica cannot be tested, because a dependency is stopped at its site."""
    stopped = {e.slot for e in inputs.scope.units if e.unverified == UNVERIFIED_STOPPED}
    return any(stopped.intersection(e.needs) for e in _awaited(inputs, inputs.memory.wave))


def _empty_wave_reason(inputs: RolloutInput) -> str:
    """Return the message for a pause at a wave in which no device can test the revision.

    A hub that is downgraded to 0.3.0 recognises this text.
    """
    wave = inputs.memory.wave + 1
    version = inputs.scope.version
    advice = "deploy again to choose other devices, or promote to skip the wave"
    return f"no device in wave {wave} can run health checks on revision {version}; {advice}"


def offline_pending_replicas(inputs: RolloutInput) -> list[RolloutReplica]:
    """Return the offline replicas in started waves that have not passed health checks."""
    excused = inputs.memory.ignored_replica_ids
    wave = inputs.memory.wave
    started = (unit for unit in inputs.scope.units if unit.wave <= wave)
    return [unit for unit in started if not (unit.online or unit.proved or unit.slot in excused)]


def awaits_health_checks(inputs: RolloutInput) -> bool:
    """Return whether a replica on an online device has yet to pass its health checks."""
    return any(_awaited(inputs, inputs.memory.wave))


def awaits_manual_promotion(inputs: RolloutInput) -> bool:
    """Return whether a blue-green rollout still needs `edgectl rollout promote` to finish."""
    control = inputs.scope.control
    is_promoted = control is not None and control.action == "promote"
    return strategies.get_strategy(inputs.rollout.strategy).has_two_sets and not is_promoted


def is_promotable(inputs: RolloutInput) -> bool:
    """Return whether a blue-green rollout's new replicas are healthy on all online devices."""
    memory = inputs.memory
    is_pending = memory.verdict or memory.paused or memory.doubted or awaits_health_checks(inputs)
    has_passed = memory.proved > 0 or not inputs.scope.has_canaries
    return awaits_manual_promotion(inputs) and has_passed and not is_pending


def _current_wave(inputs: RolloutInput) -> int:
    rollout = inputs.rollout
    scope = inputs.scope
    memory = inputs.memory
    last = len(rollout.waves) - 1
    if scope.units and not scope.unschedulable and all(unit.proved for unit in scope.units):
        return last  # a canary may have taken the revision to a later wave in a failover
    if scope.is_default and not (scope.units or scope.has_canaries):
        return last  # every site is held
    wave = min(max(0, memory.wave), last)
    control = scope.control
    if control is not None:
        wave = max(wave, min(control.wave, last))
    frontier = min((unit.wave for unit in _awaited(inputs, last)), default=last + 1)
    limit = min(frontier, last)
    if wave >= limit:
        return wave
    units = _conclusive_units(inputs)
    results = health_results_by_device(units)
    abstentions = abstentions_by_device(units)
    passes = _workload_passes(units) if rollout.fail_on else []
    # Devices get the report of only one moved replica.
    moved: list[tuple[Seen, ...]] = [
        (Seen(e.reports_for, proved=True),) for e in units if e.reports_for and e.is_proof
    ]
    while wave < limit and any(
        evidence.is_enough(scope.deployment, rollout, wave + 1, (*results, *each), abstentions)
        for each in moved or [()]
    ):
        if rollout.waves_by == "site" and _untested_workloads(inputs, wave):
            break
        if rule_evidence.untested_workloads(scope.rule_hosts.get(wave + 1, {}), passes):
            break
        wave += 1
    return wave


def _unschedulable_canaries(inputs: RolloutInput) -> list[str]:
    """Return the unschedulable replicas that keep the next wave from starting."""
    current = inputs.memory.wave
    untested = _untested_workloads(inputs, current)
    canaries = (slot for wave, slot in inputs.scope.unschedulable if wave <= current)
    return [slot for slot in canaries if workload_of(slot) in untested]


def _untested_workloads(inputs: RolloutInput, wave: int) -> set[str]:
    """Return the workloads that later waves would update, but that no canary has passed yet.

    A site's devices run different workloads, so health reports from half of the devices may not
    cover every workload.
    """
    units = inputs.scope.units
    ignored = inputs.memory.ignored_replica_ids
    started = {workload_of(unit.slot) for unit in units if unit.wave <= wave}
    started |= {workload_of(slot) for index, slot in inputs.scope.unschedulable if index <= wave}
    untested = started - {workload_of(unit.slot) for unit in units if unit.proved}
    later = (unit for unit in units if unit.wave > wave and unit.slot not in ignored)
    return untested & {workload_of(unit.slot) for unit in later if not unit.is_unchanged}


def _awaited(inputs: RolloutInput, wave: int) -> Iterable[RolloutReplica]:
    """Yield the online replicas, up to a wave, that have not passed their health checks.

    A dependency or run-once job is awaited until it passes or fails, even if it failed before.
    """
    ignored = inputs.memory.ignored_replica_ids
    blocked = inputs.scope.blocked_replica_ids
    for unit in inputs.scope.units:
        is_ignored = unit.slot in ignored and (unit.bad or not unit.is_required)
        is_excused = is_ignored or unit.slot in blocked or unit.is_untestable
        if unit.wave <= wave and unit.online and not (unit.proved or is_excused):
            yield unit


def _is_timed(inputs: RolloutInput, delays: Delays) -> bool:
    """Return whether the progress deadline runs, which it does while progress is possible."""
    scope = inputs.scope
    is_over = inputs.memory.verdict or is_promotable(inputs) or scope.is_default
    if is_over or not (scope.units or scope.has_pinned or scope.has_held_sites):
        return False
    if replicas_awaiting_hours(inputs):
        return False
    active = active_units(inputs, delays)
    if any(unit.is_restoring for unit in active) or _awaits_only_readings(inputs, active):
        return False
    return bool(active) or not (delays or offline_pending_replicas(inputs))


def replicas_awaiting_hours(inputs: RolloutInput) -> list[RolloutReplica]:
    """Return the updated replicas outside their operating hours, if no other is being tested."""
    scope = inputs.scope
    assigned = filter(scope.has_new_revision, _awaited(inputs, inputs.memory.wave))
    updated = [e for e in assigned if e.slot not in scope.delayed_replica_ids]
    closed = [e for e in updated if e.is_outside_hours and e.running == scope.version]
    if not closed:
        return []
    waiting = scope.with_dependants(each.slot for each in closed)
    return closed if all(each.slot in waiting for each in updated) else []


def _awaits_only_readings(inputs: RolloutInput, active: Iterable[RolloutReplica]) -> bool:
    """Return whether the rollout's updated replicas wait only for readings for ``fail_on``."""
    scope = inputs.scope
    updated = [each for each in active if scope.has_new_revision(each)]
    if not any(each.awaited_rules for each in updated):
        return False
    waiting = scope.with_dependants(
        e.slot for e in updated if e.awaited_rules or e.is_outside_hours
    )
    return all(each.slot in waiting for each in updated)


def _workload_passes(units: Collection[RolloutReplica]) -> list[WorkloadPass]:
    """Return a record (workload, device, wave) for each replica that has passed the new revision.

    A device on which any replica has failed is left out.
    """
    failed = {each.node for each in units if each.bad}
    passed = (each for each in units if each.needs_no_test and each.node not in failed)
    return [WorkloadPass(workload_of(e.slot), e.node, e.wave, e.is_unchanged) for e in passed]


def active_units(inputs: RolloutInput, delays: Delays) -> list[RolloutReplica]:
    """Return the replicas that are being updated, or may start their update now."""
    scope = inputs.scope
    awaited = (unit for unit in _awaited(inputs, inputs.memory.wave) if unit.slot not in delays)
    return [unit for unit in awaited if scope.has_new_revision(unit) or not unit.bad]


def health_results_by_device(units: Iterable[RolloutReplica]) -> tuple[Seen, ...]:
    """Return whether the new revision passed or failed its health checks on each device."""
    by_node: dict[str, Seen] = {}
    for unit in units:
        before = by_node.get(unit.node, Seen(node=unit.node))
        bad = before.bad or unit.bad
        proved = (before.proved or unit.is_proof) and not bad
        by_node[unit.node] = Seen(node=unit.node, proved=proved, bad=bad)
    return tuple(by_node.values())


def abstentions_by_device(units: Iterable[RolloutReplica]) -> dict[str, str]:
    """Return, for each device that cannot test the revision, the code of the reason.

    The codes are those of `evidence.abstention`. A device is left out if all its replicas can test
    the revision.
    """
    codes: dict[str, str] = {}
    for unit in (each for each in units if each.abstention):
        codes[unit.node] = evidence.widest([unit.abstention, codes.get(unit.node, "")])
    return codes


def _describe(unit: RolloutReplica, *, is_given: bool) -> str:
    why = f" ({unit.reason})" if unit.reason else ""
    if not is_given:
        return "waits for its turn in the rollout"
    if unit.healthy and unit.running != unit.assigned:
        return f"still at revision {unit.running}{why}"
    state = "healthy, but not for long enough" if unit.healthy else unit.state or "silent"
    return f"{state}{why}"
