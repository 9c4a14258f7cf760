"""Checks the hub's layout switch against what operators have signed (`edge.placement.layouts`).

The hub names only revisions. The device derives from them what stops and what waits, and includes
the revisions that it runs itself. It accepts a switch in these cases:

- At a held site, only to the revision of the hold.
- To a newer revision, if the rollout has reached any device of the site, and the window is open.
- To an older one, if the newest revision has failed or was aborted. If the rollout only pauses,
  it must have failed at this site, unless all sites switch together. It goes back beyond the
  rollback target only as far as it has done before.
- If a neighbour has accepted it, because the barrier would otherwise keep the whole site down.

Only a hold returns it to a revision that is too old for data which a default rollout has migrated.
"""

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model.switches import Switch
from edge.placement import layouts
from edge.placement.layouts import LayoutChange
from edge.trust import Ledger
from node.desired.layout_records import Barrier, SiteLayout
from node.rollout import revision_rules
from node.rollout.limits import AssignedReplicas
from node.rollout.revision_rules import RolloutGates


class KnownState(Struct, frozen=True, kw_only=True):
    """What the device knows about the deployment of a switch."""

    ledger: Ledger
    revision: Callable[[str, int], Deployment | None]
    record: SiteLayout | None
    is_vouched: bool
    """Whether a neighbour has accepted the switch."""


def accept(
    site: KnownState, switch: Switch, places: AssignedReplicas, gates: RolloutGates
) -> SiteLayout | None:
    """Return a deployment's record after a switch, or None if the device must not accept it yet."""
    name = switch.deployment
    newest = site.ledger.deployments.get(name)
    target = site.revision(name, switch.revision)
    if newest is None or target is None or not target.version <= switch.newest <= newest.version:
        return None
    if gates.oldest_safe_revision(newest) > target.version != gates.held.get(name):
        return None
    record = site.record
    pending = record.barrier if record else None
    versions = {*switch.sources, *(e.version for e in places.values() if e.deployment == name)}
    versions.update((record.revision,) if record else ())
    versions.update(pending.sources if pending else ())
    sources = [site.revision(name, version) for version in sorted(versions)]
    change = layouts.compare(filter(None, sources), target)
    own = site.revision(name, record.revision) if record else None
    if own and not (site.is_vouched or _is_allowed(site, own, target, change, gates)):
        return None
    went_back = record.went_back if record else (0, 0)
    if all(sources):
        barrier = _barrier(change)
    else:  # any workload may have changed
        everything = tuple(sorted({*change.workloads, *target.workloads_by_name}))
        barrier = Barrier(sources=(), previous=0, waiting=everything, added=everything)
    previous = pending.previous if pending and not pending.is_stopped else own.version if own else 0
    barrier = replace(
        barrier, sources=tuple(sorted(versions)), previous=previous, owners=switch.owners
    )
    return SiteLayout(
        revision=target.version,
        number=switch.number,
        first=target.version,
        newest=switch.newest,
        changed=barrier.waiting,
        barrier=barrier,
        went_back=(own.version, target.version)
        if own and target.version < own.version
        else went_back,
    )


def _barrier(change: LayoutChange) -> Barrier:
    return Barrier(
        sources=(),
        previous=0,
        waiting=tuple(sorted(change.workloads)),
        has_old_replicas=bool(change.stopping),
        ends_leases=change.ends_leases,
        added=tuple(sorted(row.name for row in change.added)),
        exclusive=tuple(sorted(change.exclusive)),
    )


def _is_allowed(
    site: KnownState, own: Deployment, target: Deployment, change: LayoutChange, gates: RolloutGates
) -> bool:
    """Return whether the state of the rollout lets the site go from ``own`` to ``target``."""
    if target.name in gates.held:
        return target.version == gates.held[target.name]
    newest = site.ledger.deployments[target.name]
    names = [each.name for each in site.ledger.plan_members]
    if target.version < own.version:
        results = gates.proofs.results_for_revision(newest.name, newest.version)
        is_joint = layouts.spans_sites(own, target)
        has_site_failed = any(each.bad and (is_joint or each.node in names) for each in results)
        has_failed = has_site_failed or gates.has_revision_failed(newest)
        left, kept = site.record.went_back if site.record else (0, 0)
        oldest = kept if kept < newest.fallback <= left else newest.fallback
        return target.version >= oldest > 0 and has_failed
    if target.version < newest.version or target.version == own.version:
        return True
    if layouts.spans_sites(own, target) and target.rollout:  # the first wave switches all sites
        return not gates.is_aborted(target)
    is_running = not change.is_one_sided
    checks = (revision_rules.check_update(target, gates, e, is_running=is_running) for e in names)
    return not all(checks)
