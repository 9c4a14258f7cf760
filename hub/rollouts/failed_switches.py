"""Returns a site to the rollback target when its layout switch has failed, and no other site does.

That is so if the failure pauses the rollout, or if the site was offline until the rollout was done.
No device can switch back alone. The rollout treats the site's replicas like ones that their devices
have rolled back, so it continues without them after `edgectl rollout resume`. The revision may
then become the rollback target of the other sites, but this site keeps its own.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.placement import layouts
from hub.placement.moves import ANY_SITE
from hub.placement.site_revisions import Site
from hub.rollouts.inputs import RolloutSpec
from hub.rollouts.models import RolloutProgress, RolloutReplica, RolloutScope


def record_sites(
    spec: RolloutSpec, scope: RolloutScope, memory: RolloutProgress, sites: Mapping[str, Site]
) -> RolloutProgress:
    """Add the sites that must switch back, although the rollout is not rolled back."""
    old = spec.previous
    if old is None:
        return memory
    if memory.verdict == "done" and not layouts.spans_sites(old, spec.newest):
        failed = {unit.site for unit in scope.units if unit.bad}
        failed -= {unit.site for unit in scope.units if unit.has_migrated}
    elif spec.rollout.on_failure == "pause":
        failed = {unit.site for unit in scope.units if unit.slot in memory.accused}
    else:
        return memory
    reverted = {
        ANY_SITE if layouts.spans_sites(old, spec.newest) else site
        for site in failed - spec.holds.keys()
        if layouts.needs_switch(old, spec.newest, is_single_device=len(sites[site].devices) <= 1)
    }
    return replace(
        memory,
        reverted_sites=tuple(sorted(reverted.union(memory.reverted_sites))),
        site_targets=dict.fromkeys(sorted(reverted - {ANY_SITE}), old.version)
        | memory.site_targets,
    )


def inherit_targets(newest: Deployment, version: int, earlier: RolloutProgress) -> dict[str, int]:
    """Return the sites at which a new rollout's target has failed, each with its working revision.

    ``earlier`` is the progress of the last rollout, which was that of revision ``version``.
    """
    return {
        site: target
        for site, target in earlier.site_targets.items()
        if target < newest.fallback
        if version != newest.fallback or site in earlier.reverted_sites
    }


def returning_sites(memory: RolloutProgress, fallback: int) -> dict[str, int]:
    """Return the sites that do not follow the rollout, each with the revision that it must run."""
    if memory.is_rollback:
        return {site: target for site, target in memory.site_targets.items() if target < fallback}
    return {site: memory.site_targets.get(site, fallback) for site in memory.reverted_sites}


def mark_replicas(
    scope: RolloutScope, memory: RolloutProgress
) -> tuple[RolloutScope, RolloutProgress]:
    """Mark the replicas of the reverted sites as failed, without pausing the rollout again."""
    sites = set(memory.reverted_sites)
    slots = {e.slot for e in scope.units if e.is_switching_site and sites & {e.site, ANY_SITE}}
    units = (_as_reverted(e, scope.fallback) if e.slot in slots else e for e in scope.units)
    harmless = tuple(sorted(slots.union(memory.harmless)))
    return replace(scope, units=tuple(units)), replace(memory, harmless=harmless)


def mark_staying_replicas(scope: RolloutScope, memory: RolloutProgress) -> RolloutScope:
    """Keep a rollback from waiting for its target at the sites where that target has failed."""
    targets = returning_sites(memory, scope.fallback)

    def mark(unit: RolloutReplica, target: int) -> RolloutReplica:
        cause = f"revision {scope.fallback} has failed at site {unit.site} too"
        reason = unit.reason if unit.bad else f"{cause}, so it runs revision {target}"
        return replace(unit, stays_at=target, site_revision=target, bad=True, reason=reason)

    units = (mark(e, targets[e.site]) if e.site in targets else e for e in scope.units)
    return replace(scope, units=tuple(units))


def _as_reverted(unit: RolloutReplica, fallback: int) -> RolloutReplica:
    reason = unit.reason if unit.bad else f"site {unit.site} switched back to revision {fallback}"
    return replace(unit, bad=True, proved=False, running=unit.running or fallback, reason=reason)
