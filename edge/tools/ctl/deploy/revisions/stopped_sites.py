"""Which workloads `edgectl stop` and `start` leave stopped, at one site or at all."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES, ALL_WORKLOADS
from edge.errors import ConfigError
from edge.model import Workload
from edge.names import matches_site
from edge.placement.slot_kinds import is_active
from edge.runs import dependencies
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.fleet.sites import describe_place
from edge.util.text_utils import join_truncated


def site_workloads(workloads: Sequence[Workload], site: str) -> dict[str, Workload]:
    """Return the per-site and per-device workloads that may run at a site, even stopped ones."""
    local = (each for each in workloads if matches_site(each.sites, site))
    return {each.name: each for each in local if overrides.start_workload(each).every}


def stoppable_workloads(deployment: Deployment, site: str) -> dict[str, Workload]:
    """Return the workloads that the order for a site, or for `ALL_SITES`, can stop."""
    if site == ALL_SITES:
        return deployment.workloads_by_name
    return site_workloads(deployment.workloads, site)


def after_stop(
    deployment: Deployment, site: str, before: SiteStop | None, name: str
) -> tuple[str, ...]:
    """Return the workloads that are stopped at a site once workload ``name`` is stopped too.

    An empty ``name`` stops all of them. ``before`` is the site's current stop order, if any. Raises
    `ConfigError` if the workload does not belong to the site, or a running one needs it.
    """
    local = stoppable_workloads(deployment, site)
    if not local or (name and name not in local):
        why = f"only workloads with `every` belong to a site, and `sites` must include {site}"
        raise ConfigError(f"{why}; without --site, it stops everywhere")
    stopped = before.workloads if before else ()
    if not name or ALL_WORKLOADS in stopped:
        return (ALL_WORKLOADS,)
    if dependants := _running_dependants(local, {*stopped, name}, name):
        raise ConfigError(f"{dependants} needs {name}; stop that first, or the whole deployment")
    return tuple(sorted({*stopped, name}))


def after_start(
    deployment: Deployment, site: str, before: SiteStop | None, name: str
) -> tuple[str, ...]:
    """Return a site's stopped workloads after starting ``name``, or all workloads if it is ""."""
    if before is None or not name:
        return ()
    if not before.includes(name):
        return before.workloads
    local = stoppable_workloads(deployment, site)
    stopped = {each for each in local if before.includes(each)} - {name}
    needs = dependencies.direct_dependencies(local[name]) if name in local else ()
    if needed := join_truncated(sorted(stopped.intersection(each.workload for each in needs))):
        raise ConfigError(f"{name} needs {needed}; start that first, or the whole deployment")
    return tuple(sorted(stopped))


def _running_dependants(local: Mapping[str, Workload], stopped: Collection[str], name: str) -> str:
    return join_truncated(
        each.name
        for each in local.values()
        if each.name not in stopped and is_active(each)
        if any(need.workload == name for need in dependencies.direct_dependencies(each))
    )


def revision_problem(before: Deployment, after: Deployment, stop: SiteStop) -> str:
    """Return why the new revision ``after`` conflicts with a stop order, or "".

    It conflicts if it could start a stopped workload again, as by renaming it. It also conflicts if
    a running workload would depend on a stopped one, and so wait for ever.
    """
    old = stoppable_workloads(before, stop.site)
    new = stoppable_workloads(after, stop.site)
    gone = {name for name in old.keys() - new.keys() if stop.includes(name)}
    numbered = {each.name for each in after.workloads if each.replicas and not each.every}
    may_be_renamed = bool(new.keys() - old.keys()) and ALL_WORKLOADS not in stop.workloads
    place = describe_place(stop.site)
    if escaping := join_truncated(sorted(gone if may_be_renamed else gone & numbered)):
        return f"{escaping} is stopped{place}, and this change could start it"
    stopped = [name for name in new if stop.includes(name)]
    for name in stopped:
        if dependants := _running_dependants(new, stopped, name):
            return f"{dependants} needs {name}, which is stopped{place}"
    return ""


def stopped_by(orders: Iterable[SiteStop], revision: Deployment) -> set[str]:
    """Return the workloads that are stopped in a revision, or by any of these orders."""
    stopped = set(overrides.stopped_workloads(revision))
    for order in (each for each in orders if each.applies_to(revision.version)):
        stopped.update(filter(order.includes, stoppable_workloads(revision, order.site)))
    return stopped


def describe_renamed_stop(
    old: Deployment, new: Deployment, stopped: set[str], still_stopped: set[str], action: str
) -> str:
    """Return a warning if a stopped workload of ``old`` may start under a name of ``new``, or "".

    ``still_stopped`` are the stopped workloads of ``new``. ``action`` is what replaces ``old``.
    """
    gone = join_truncated(sorted(stopped - new.workloads_by_name.keys()))
    active = {each.name for each in new.workloads if is_active(each)} - still_stopped
    added = join_truncated(sorted(active - old.workloads_by_name.keys()))
    if not (gone and added):
        return ""
    effect = f"{action} starts {added}, which may be the same program under another name"
    return f"{gone} was stopped with `edgectl stop`; {effect}"


def describe_overrides(order: SiteStop | None, revision: Deployment) -> dict[str, str]:
    """Describe what the order for all sites has changed in a revision, by workload."""
    if order is None or not order.applies_to(revision.version):
        return {}
    changes = {}
    for workload in revision.workloads:
        counts = order.replicas_per_site if workload.every else order.replicas
        if order.includes(workload.name):
            changes[workload.name] = "was stopped with `edgectl stop`"
        elif count := counts.get(workload.name):
            suffix = " at each site" if workload.every else ""
            changes[workload.name] = f"was scaled to {count}{suffix} with `edgectl scale`"
    return changes


def describe_stop(stop: SiteStop) -> str:
    """Format a stop order as its site, with its workloads unless it covers all: ``hotel (web)``."""
    is_whole = ALL_WORKLOADS in stop.workloads
    return stop.site if is_whole else f"{stop.site} ({', '.join(stop.workloads)})"
