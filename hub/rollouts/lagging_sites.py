"""Handles the sites that are older than a rollout's rollback target.

A site can miss revisions while it waits for its update window or a busy application
(`lets_sites_wait`). Until its wave opens, such a site is updated to the rollback target, in its own
window. If it has gone straight to the new revision, a rollback returns it to the revision that it
ran before.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from hub.rollouts import budget, delays
from hub.rollouts.budget import UpdateSelection
from hub.rollouts.models import RolloutInput, RolloutReplica, RolloutScope


def select_replicas_to_catch_up(inputs: RolloutInput, *, is_updating: bool) -> UpdateSelection:
    """Select the replicas to update now to the rollback target, which their sites have missed.

    The disruption limits apply as if that revision were rolling out. While the real rollout is
    updating replicas (``is_updating``), none is selected, because the two together could exceed the
    limits. That restriction is dropped if the limits allow all replicas to be down.
    """
    scope = inputs.scope
    memory = inputs.memory
    due = {unit.slot for unit in scope.units if delays.may_catch_up(inputs, unit)}
    if not (due or memory.catching_up):
        return UpdateSelection()
    # Only a rollout of the new revision orders the replacement of one workload by another.
    excluded = {unit.site for unit in scope.units if unit.replaces}
    is_limited = budget.max_unavailable(inputs.rollout, scope) < len(scope.units)
    if (is_updating and is_limited) or not inputs.knows_online_devices:
        due.clear()
    times = delays.WindowTimes(rollout=inputs.rollout, now=inputs.now)
    units = tuple(
        replace(e, proved=e.has_passed_target, bad=e.has_failed_target, is_switching_site=False)
        for e in scope.units
    )
    starts = [(e, times.earliest_update_time(e)) for e in units if e.slot in due]
    ready = [unit for unit, at in starts if at == inputs.now and unit.site not in excluded]
    target_rollout = replace(
        inputs,
        scope=replace(scope, version=scope.fallback, units=units),
        memory=replace(memory, verdict="done", changing=memory.catching_up),
    )
    selection = budget.select_replicas_to_update(target_rollout, ready)
    openings = (at for _, at in starts if at and at > inputs.now)
    wake_at = min(filter(None, (selection.wake_at, *openings)), default=None)
    return replace(selection, wake_at=wake_at)


def record_previous_revisions(inputs: RolloutInput, versions: Mapping[str, int]) -> dict[str, int]:
    """Return where each updated replica that skipped the rollback target would roll back to.

    That is the revision that the replica ran before. ``versions`` has the revision that each
    replica should run now. The result includes the entries from earlier steps of this rollout.
    """
    scope = inputs.scope
    if not scope.lets_sites_wait:
        return {}
    updated = [unit for unit in scope.units if versions[unit.slot] == scope.version]
    behind = {unit.slot: unit.running for unit in updated if unit.is_behind(scope.fallback)}
    return inputs.memory.previous | behind


def with_previous_revisions(inputs: RolloutInput) -> RolloutScope:
    """Return the rollout's replicas with ``stays_at`` set at sites that missed the rollback target.

    ``stays_at`` is the revision to which the replica rolls back instead: the one that it ran before
    this rollout. All replicas of such a site thus end up on one revision.
    """
    scope = inputs.scope
    previous = inputs.memory.previous
    if not previous:
        return scope
    sites = {unit.site for unit in scope.units if unit.slot in previous}

    def revision(unit: RolloutReplica) -> int:
        if unit.site not in sites or unit.running == scope.fallback:
            return 0
        return unit.running if unit.is_behind(scope.fallback) else previous.get(unit.slot, 0)

    return replace(scope, units=tuple(replace(e, stays_at=revision(e)) for e in scope.units))
