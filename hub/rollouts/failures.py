"""Decides whether a replica's failure counts against the new revision.

- A device that already failed with the old revision proves nothing about the new one. It is updated
  as usual, but neither waited for nor counted. The exception is a dependency or run-once job that
  fails again on every online device: the new revision cannot work without it.
- Every other failure counts until the rollout is done. A device that comes back later and fails
  rolls back alone, not with the whole fleet.
- If a device was never seen healthy before (it was offline, or the record was lost), its behaviour
  after rolling back decides. If it is healthy with the old revision, the failure counts. If it
  fails again or misses the deadline, the failure does not count.
- A failed replica that was assigned the old revision has already been counted, since only a
  rollback does that. So a hub that lost its record continues the rollback.
- In a default rollout, every changed workload must work somewhere. A replica that still fails on an
  unfinished earlier revision counts too, so that a retry is tested there and breaks no other one.
"""

from msgspec import Struct
from msgspec.structs import replace

from edge.names import workload_of
from hub.rollouts.models import RolloutInput, RolloutProgress, RolloutReplica, RolloutScope

PREEXISTING_FAILURE_MIN_SECONDS = 30.0
"""Seconds that a rolled-back replica must keep failing to clear the new revision of blame.

A shorter failure may be due to a port or file that the new revision has not released yet.
"""


class FailureAnalysis(Struct, frozen=True, kw_only=True):
    """A rollout's updated progress, and the replicas whose failure the new revision caused."""

    memory: RolloutProgress
    blamed: tuple[RolloutReplica, ...] = ()


def initial_progress(scope: RolloutScope, now: float) -> RolloutProgress:
    """Return the initial progress record for a new rollout, or one whose record was lost."""
    failing = {unit.slot for unit in scope.units if _is_failing_on_old(scope, unit)}
    unseen = [
        unit.slot
        for unit in scope.units
        if (unit.running or unit.assigned)
        and not (unit.proved or _is_healthy_on_old(scope, unit))
        and unit.slot not in failing
    ]
    existing = [unit for unit in scope.units if unit.online and (unit.running or unit.assigned)]
    are_stable = all(_is_healthy_on_old(scope, e) and not e.has_restarted for e in existing)
    return RolloutProgress(
        since=now,
        progress_at=now,
        began_healthy=bool(existing) and are_stable and not scope.has_pinned,
        failing=tuple(sorted(failing)),
        harmless=_late_failures(scope),
        unseen=tuple(unseen),
        control=scope.control.version if scope.control else 0,
    )


def analyse_failures(inputs: RolloutInput) -> FailureAnalysis:
    """Decide which replica failures are caused by the new revision."""
    analysis = FailureAnalysis(memory=_refresh_memory(inputs.scope, inputs.memory))
    units = inputs.scope.units
    working = {workload_of(e.slot) for e in units if e.online and not e.bad}
    harmless = frozenset(analysis.memory.harmless)
    ignored = analysis.memory.ignored_replica_ids
    for unit in (each for each in units if each.bad):
        is_required = unit.is_required or (inputs.scope.is_default and not unit.is_unchanged)
        is_fatal = is_required and unit.online and workload_of(unit.slot) not in working
        if unit.slot not in (harmless if is_fatal else ignored):
            analysis = _add_failure(analysis, inputs, unit)
    return analysis


def _add_failure(
    analysis: FailureAnalysis, inputs: RolloutInput, unit: RolloutReplica
) -> FailureAnalysis:
    """Decide whether the new revision caused a replica's failure, and update the analysis."""
    memory = analysis.memory
    scope = inputs.scope
    if memory.verdict == "done":
        harmless = (*memory.harmless, unit.slot)
        return replace(analysis, memory=replace(memory, harmless=harmless))
    stays = unit.has_migrated or (scope.is_default and unit.running > scope.fallback)
    if stays or unit.slot not in memory.unseen or unit.assigned not in {0, scope.version}:
        return replace(analysis, blamed=(*analysis.blamed, unit))
    is_rolled_back = unit.running != scope.version
    since = memory.doubted.get(unit.slot, inputs.now)
    is_undecided = not (is_rolled_back and unit.healthy)
    if is_undecided and inputs.now < _undecided_until(inputs, unit, since):
        doubted = {**memory.doubted, unit.slot: since}
        return replace(analysis, memory=replace(memory, doubted=doubted))
    if is_undecided and is_rolled_back:
        return replace(analysis, memory=_mark_failing_before(memory, unit))
    return replace(analysis, blamed=(*analysis.blamed, unit))


def _mark_failing_before(memory: RolloutProgress, unit: RolloutReplica) -> RolloutProgress:
    """Record that a replica also fails with the previous revision."""
    doubted = {slot: at for slot, at in memory.doubted.items() if slot != unit.slot}
    return replace(memory, failing=(*memory.failing, unit.slot), doubted=doubted)


def _undecided_until(inputs: RolloutInput, unit: RolloutReplica, since: float) -> float:
    """Return the deadline for deciding whether the new revision caused a replica's failure."""
    fails_now = unit.running != inputs.scope.version and (unit.is_failing or unit.is_broken)
    deadline = inputs.rollout.progress_deadline
    return since + (min(PREEXISTING_FAILURE_MIN_SECONDS, deadline) if fails_now else deadline)


def _refresh_memory(scope: RolloutScope, memory: RolloutProgress) -> RolloutProgress:
    """Update a rollout's progress record from its replicas' state, dropping stale entries."""
    units = {unit.slot: unit for unit in scope.units}
    unseen = units.keys() & memory.unseen
    failing = units.keys() & memory.failing
    healthy = {u.slot for u in units.values() if u.proved or _is_healthy_on_old(scope, u)}
    unhealthy = {slot for slot in unseen if _is_failing_on_old(scope, units[slot])}
    bad = {slot for slot, unit in units.items() if unit.bad}
    doubted = {s: since for s, since in memory.doubted.items() if s in bad and s not in failing}
    return replace(
        memory,
        unseen=tuple(sorted(unseen - healthy - unhealthy)),
        failing=tuple(sorted((failing | unhealthy) - healthy)),
        harmless=tuple(s for s in memory.harmless if s in bad),
        new=tuple(s for s in memory.new if s in units and not (s in healthy or s in bad)),
        doubted=doubted,
    )


def _is_healthy_on_old(scope: RolloutScope, unit: RolloutReplica) -> bool:
    """Return whether a replica is healthy on its previous revision."""
    is_on_old = not (scope.has_new_revision(unit) or unit.bad)
    return is_on_old and unit.online and unit.healthy


def _is_failing_on_old(scope: RolloutScope, unit: RolloutReplica) -> bool:
    """Return whether a replica is failing on its previous revision."""
    is_on_old = not (scope.has_new_revision(unit) or unit.bad)
    if scope.is_default and unit.running > scope.fallback:
        return False
    return is_on_old and unit.online and (unit.is_failing or unit.is_broken)


def _late_failures(scope: RolloutScope) -> tuple[str, ...]:
    """Return the replicas that failed on the new revision only after its rollout had finished.

    They are recognised by still being assigned the new revision, which a rollback would have
    changed.
    """
    others = [unit for unit in scope.units if unit.online and not unit.bad]
    is_over = bool(others) and all(unit.proved for unit in others)
    bad = [unit for unit in scope.units if unit.bad]
    is_marked = any(unit.assigned not in {0, scope.version} for unit in bad)
    return tuple(unit.slot for unit in bad) if is_over and not is_marked else ()
