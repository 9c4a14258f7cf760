"""The disruption limits (budget): which replicas of a rollout may be updated now.

These replicas count as unavailable:

- A replica that is being updated, until it passes its health checks. In a rollback or in `rollout
  undo --now`, it counts only until it is healthy.
- Any other unhealthy replica on an online device.
- A replica that goes offline during its update, until the progress deadline. The update is then
  cancelled. It stays assigned if the new revision has started, or if the replica has replaced
  another one, because a standby could otherwise take over neither the old nor the new one.

These do not count:

- A replica that is new, was failing before the rollout, is unaffected by the update, or lacks its
  hardware. It is updated at once.
- A replica whose dependency was failing before the rollout, until its own update starts.
- A replica whose device delays the update (`hub.rollouts.delays`).
- A replica that is past the deadline, once the rollout is done or rolling back. It would otherwise
  block the others for ever.

The order of updates:

- A replica is updated after its dependencies (``needs``), and only while it is online.
- A rollback reverts a replica before its dependencies on other devices. It does not wait for the
  replica to become healthy, because that may need their rollback.
- A leader is updated and rolled back after its standbys. At a site that is stuck without writes,
  no copy can pass its health checks, so all get the change, and their devices take turns.
- A replica that is down never blocks the update of its own dependencies or co-located replicas,
  because that update may repair it.
- A replica that fails after its rollback, or waits for its operating hours, holds back only the
  replicas of its own workload.
- A workload that no earlier wave has tested is updated on one device, until it has passed there.
- With ``group_by = "site"``, only one device per site is updated at a time.
- A site's layout switch is one update of all its changed replicas. The unchanged ones get the
  revision with them: they do not begin the switch, cost nothing and are no canaries.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from edge.model.conditions import UNVERIFIED_STOPPED
from edge.names import workload_of
from edge.placement import colocation
from edge.rollout import strategies, waves
from edge.rollout.admission import Admission
from edge.rollout.shapes import Rollout
from edge.rollout.waves import lot
from hub.rollouts.models import RolloutInput, RolloutReplica, RolloutScope, changed_or_all
from hub.rollouts.workload_canaries import WorkloadCanaries


class UpdateSelection(Struct, frozen=True, kw_only=True):
    """The replicas that a rollout starts updating now, and those already being updated."""

    starting: frozenset[str] = frozenset()
    changing: dict[str, float] = field(default_factory=dict)
    """The replicas that are being updated or rolled back, and when that started."""
    withdrawn: frozenset[str] = frozenset()
    """Replicas whose update is cancelled, because they went offline before starting it."""
    unavailable: int = 0
    allowed: int = 0
    wake_at: float | None = None
    """When the next replica that is being updated times out."""


class _BudgetUsage(Struct, frozen=True, kw_only=True):
    """The replicas that currently count against a rollout's disruption limits."""

    counted: Sequence[RolloutReplica]
    changing: Mapping[str, float]
    """All replicas being updated, whether or not they count against the budget."""


def max_unavailable(rollout: Rollout, scope: RolloutScope) -> int:
    """Return how many replicas may be unavailable at once because of the rollout."""
    count = len(scope.units)
    if not strategies.get_strategy(rollout.strategy).is_limited:
        return count
    return waves.allowed(rollout.max_unavailable, count)


def select_replicas_to_update(
    inputs: RolloutInput, candidates: Sequence[RolloutReplica]
) -> UpdateSelection:
    """Select the candidate replicas that the disruption limits allow to update now."""
    scope = inputs.scope
    memory = inputs.memory
    is_over = memory.verdict == "done"
    blocked = scope.blocked_replica_ids | scope.delayed_replica_ids
    changing = {
        unit.slot: memory.changing.get(unit.slot, inputs.now)
        for unit in scope.units
        if scope.has_new_revision(unit)
        and not (unit.proved or unit.bad or unit.is_unaffected or unit.slot in blocked)
        and not (scope.is_emergency_undo and unit.running == scope.version and unit.healthy)
        and (not is_over or unit.slot in memory.changing)
    }
    withdrawn = frozenset(
        unit.slot
        for unit in scope.units
        if unit.slot in changing
        and inputs.now >= inputs.progress_deadline_from(changing[unit.slot])
        and not (unit.online or unit.has_replaced)
        and unit.running != scope.version
    )
    stuck = scope.with_dependants(memory.failing).difference(changing)
    exempt = memory.ignored_replica_ids.union(memory.new, stuck, blocked)
    counted = [
        unit
        for unit in scope.units
        if not (unit.slot in exempt or unit.missing_need or unit.is_untestable)
        and _counts_as_unavailable(inputs, unit, changing.get(unit.slot), is_over=is_over)
    ]
    usage = _BudgetUsage(counted=counted, changing=changing)
    starting = _select(inputs, usage, candidates)
    paused = {unit.slot for unit in counted if unit.is_outside_hours and unit.unverified}
    if paused and not (starting or scope.together):
        starting = _select_other_workloads(inputs, usage, candidates, paused)
    return _decision(inputs, usage, starting, withdrawn)


def select_replicas_to_roll_back(
    inputs: RolloutInput, candidates: Sequence[RolloutReplica]
) -> UpdateSelection:
    """Select the replicas to roll back now; unhealthy ones roll back at once."""
    scope = inputs.scope
    memory = inputs.memory
    changing = {
        unit.slot: memory.changing.get(unit.slot, inputs.now)
        for unit in scope.units
        if unit.assigned == scope.rollback_revision(unit)
        and not (_is_rolled_back(scope, unit) or unit.slot in scope.delayed_replica_ids)
        and (unit.slot in memory.changing or unit.online)
    }
    unhealthy = {unit.slot: inputs.now for unit in candidates if not unit.healthy}
    rolled_back = {each.slot for each in candidates if _is_rolled_back(scope, each)}
    failing = scope.with_dependants(memory.failing)
    counted = [
        unit
        for unit in scope.units
        if unit.slot not in failing
        and (
            unit.slot in unhealthy
            or _counts_as_unavailable(inputs, unit, changing.get(unit.slot), is_over=True)
        )
    ]
    usage = _BudgetUsage(counted=counted, changing=changing | unhealthy)
    staying = rolled_back | _needed_by_new_revision(inputs, usage.changing)
    leaving = [e for e in candidates if e.healthy and e.slot not in staying]
    starting = _select(inputs, usage, leaving)
    if not starting and (broken := scope.broken_after_rollback):
        starting = _select_other_workloads(inputs, usage, _safe_to_revert(scope, leaving), broken)
    decision = _decision(inputs, usage, starting.union(unhealthy), frozenset())
    # Replicas that their devices have already rolled back need only the assignment, and use no
    # budget.
    return replace(decision, starting=decision.starting | rolled_back)


def _select_other_workloads(
    inputs: RolloutInput,
    usage: _BudgetUsage,
    candidates: Iterable[RolloutReplica],
    stalled: Collection[str],
) -> frozenset[str]:
    """Select replicas to update now, only from workloads that have no ``stalled`` replica.

    ``stalled`` has the IDs of replicas that cannot become healthy for now, such as those that fail
    after their rollback. They do not count against the disruption limits here, so they delay only
    their own workload.
    """
    workloads = set(map(workload_of, stalled))
    others = (unit for unit in candidates if workload_of(unit.slot) not in workloads)
    counted = [unit for unit in usage.counted if unit.slot not in stalled]
    return _select(inputs, replace(usage, counted=counted), others)


def _safe_to_revert(
    scope: RolloutScope, candidates: Iterable[RolloutReplica]
) -> Iterable[RolloutReplica]:
    """Return the candidates that can roll back without breaking a replica that still works.

    For example, ``web.1`` fails even after its rollback, while ``web.2`` still works on the new
    revision. A dependency that only ``web.2`` uses then keeps the new revision too. Otherwise all
    of ``web`` could go down. With ``together``, only the groups that are already broken are rolled
    back.
    """
    broken = scope.broken_after_rollback
    if scope.together:
        groups = set(map(colocation.colocation_group_key, broken))
        return (e for e in candidates if colocation.colocation_group_key(e.slot) in groups)
    workloads = set(map(workload_of, broken))
    in_use = {slot for e in scope.units if workload_of(e.slot) in workloads for slot in e.needs}
    in_use -= {slot for unit in scope.units if unit.slot in broken for slot in unit.needs}
    return (unit for unit in candidates if unit.slot not in in_use)


def _needed_by_new_revision(inputs: RolloutInput, changing: Mapping[str, float]) -> set[str]:
    """Return the dependencies of the replicas that have yet to leave the new revision."""
    scope = inputs.scope
    if not scope.has_site_needs:
        return set()
    return {
        slot
        for unit in scope.units
        if unit.online
        and unit.can_roll_back
        and (unit.running == scope.version or unit.is_switching)
        if inputs.now < inputs.progress_deadline_from(changing.get(unit.slot, inputs.now))
        for slot in unit.needs
        if workload_of(slot) != workload_of(unit.slot)  # a leader is last in a rollback too
    }


def _is_rolled_back(scope: RolloutScope, unit: RolloutReplica) -> bool:
    return unit.running == scope.rollback_revision(unit) and unit.healthy


def _counts_as_unavailable(
    inputs: RolloutInput, unit: RolloutReplica, since: float | None, *, is_over: bool
) -> bool:
    """Return whether a replica counts as unavailable; ``since`` is when its update began."""
    if since is None:
        return not is_over and unit.online and bool(unit.running) and not unit.healthy
    is_capped = is_over or not unit.online
    return not is_capped or inputs.now < inputs.progress_deadline_from(since)


def _select(
    inputs: RolloutInput, usage: _BudgetUsage, candidates: Iterable[RolloutReplica]
) -> frozenset[str]:
    """Return the IDs of the candidates that may update now within the disruption limits.

    ``usage`` has the replicas that already count against the limits. Earlier waves go first. A
    replica is skipped while a dependency is not updated, or while another device is testing its
    workload.
    """
    scope = inputs.scope
    unavailable = {unit.slot for unit in usage.counted}
    outdated = {e.slot for e in scope.units if not (e.bad or scope.has_new_revision(e))}
    # A takeover can put a dependency back on the old revision, which stalls its dependant's update.
    awaited = set() if inputs.memory.is_rollback else outdated
    down = [e for e in usage.counted if e.slot not in usage.changing or awaited & set(e.needs)]
    admission = _admission(inputs, usage, {unit.slot for unit in down})
    may_repair = {slot for unit in down for slot in (unit.slot, *unit.needs)}
    starting: set[str] = set()
    canaries = WorkloadCanaries(inputs)
    ignored = inputs.memory.ignored_replica_ids
    is_first = True
    for units, updated in _update_groups(inputs, candidates):
        members = {each.slot for each in units}
        needed = {slot for each in units for slot in each.needs} - members - starting
        if not needed.isdisjoint(awaited):
            continue
        if any(canaries.must_wait(each) and not each.is_stuck for each in updated):
            continue
        counted = [each for each in updated if not _is_exempt(each, ignored)]
        # Replicas that are already down cost nothing, or unhealthy ones would wait for ever.
        costs = sum(each.slot not in unavailable for each in counted)
        is_repair = not members.isdisjoint(may_repair)
        is_idle = len(down) == len(usage.counted) if is_repair else not usage.counted
        is_alone = (is_repair or len(units) > 1) and is_idle and is_first
        if not counted:
            starting |= members
            canaries.add(updated)
            continue
        unit = counted[0]
        # Two unhealthy replicas must not wait for each other.
        waits_for_down = unit.healthy and not is_repair
        blocker = admission.site_blocker(unit.site, unit.node, waits_for_down=waits_for_down)
        if (is_alone or admission.has_room(costs)) and not blocker:
            starting |= members
            canaries.add(updated)
            admission.admit(unit.site, unit.node, costs)
            is_first = False
    return frozenset(starting)


def _update_groups(
    inputs: RolloutInput, candidates: Iterable[RolloutReplica]
) -> Iterator[tuple[Sequence[RolloutReplica], Sequence[RolloutReplica]]]:
    """Yield the replicas that get the revision at once, and those of them that count as updated.

    Each ``together`` group and each switching site is one group, and other replicas go singly. A
    group that is larger than the disruption limits allow is updated while no other replica is.
    """
    scope = inputs.scope
    switching = {} if inputs.memory.is_rollback else scope.replicas_by_switching_site
    groups: dict[str, list[RolloutReplica]] = {}
    # Devices with new values go first, so that a change to one site does not wait for all the
    # devices that it leaves unchanged.
    first = {unit.node for unit in scope.units if unit.has_new_values}
    starters = {e.slot for units in switching.values() for e in _switch_starters(units)}
    for unit in sorted(candidates, key=lambda each: (each.node not in first, _order(scope, each))):
        if unit.site not in switching:
            place = colocation.colocation_group_key(unit.slot) if scope.together else unit.slot
            groups.setdefault(place, []).append(unit)
        elif unit.slot in starters:
            groups.setdefault(unit.site, switching[unit.site])
    for place, units in groups.items():
        yield units, changed_or_all(units) if place in switching else units


def _switch_starters(units: Sequence[RolloutReplica]) -> Sequence[RolloutReplica]:
    """Return the replicas of a switching site whose turn begins the switch.

    If all changed ones are offline, the others stand for them, so that ``--now`` takes effect.
    """
    return changed_or_all([unit for unit in units if unit.online])


def _admission(inputs: RolloutInput, usage: _BudgetUsage, down: set[str]) -> Admission:
    allowed = max_unavailable(inputs.rollout, inputs.scope)
    admission = Admission(allowed, is_one_per_site=inputs.rollout.group_by == "site")
    for unit in usage.counted:
        # A stalled update must not use up its site's turn, because it may be waiting for a
        # dependency on another device.
        is_stalled = inputs.scope.has_site_needs and unit.slot in down
        if unit.slot in usage.changing and not is_stalled:
            admission.admit(unit.site, unit.node)
        else:
            admission.count_down(unit.site, unit.node)
    return admission


def _is_exempt(unit: RolloutReplica, ignored: Collection[str]) -> bool:
    stops_nothing = unit.is_first_start_on_device or unit.unverified == UNVERIFIED_STOPPED
    stops_nothing |= unit.is_stuck
    return stops_nothing or unit.is_unaffected or unit.lacks_hardware or unit.slot in ignored


def _order(
    scope: RolloutScope, unit: RolloutReplica
) -> tuple[int, bool, bool, bool, int, str, int, str]:
    position = lot(scope.deployment, unit.node)
    return (
        unit.wave,
        # An outdated device is no test, and neither is a replica that waits for its data or lease.
        unit.is_device_outdated or (scope.is_default and unit.state == "waiting"),
        unit.healthy,
        unit.is_leader,
        position,
        unit.node,
        len(unit.needs),
        unit.slot,
    )


def _decision(
    inputs: RolloutInput, usage: _BudgetUsage, starting: frozenset[str], withdrawn: frozenset[str]
) -> UpdateSelection:
    ongoing = {slot: at for slot, at in usage.changing.items() if slot not in withdrawn}
    changing = {**dict.fromkeys(sorted(starting), inputs.now), **ongoing}
    deadlines = [inputs.progress_deadline_from(at) for at in changing.values()]
    return UpdateSelection(
        starting=starting,
        changing=changing,
        withdrawn=withdrawn,
        unavailable=sum(not (each.healthy and each.online) for each in usage.counted),
        allowed=max_unavailable(inputs.rollout, inputs.scope),
        wake_at=min((end for end in deadlines if end > inputs.now), default=None),
    )
