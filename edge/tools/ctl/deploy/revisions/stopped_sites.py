"""Which workloads `edgectl stop` and `start` leave stopped, at one site or at all."""

from collections.abc import Collection, Mapping, Sequence

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES, ALL_WORKLOADS
from edge.errors import ConfigError
from edge.model import Workload
from edge.names import matches_site
from edge.placement import volumes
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


def find_other_names(own: Deployment, name: str, other: Deployment) -> dict[str, bool]:
    """Return the workloads of ``other`` that may be ``own``'s workload ``name`` under another name.

    The value is True if that is certain: the workload is the only candidate, ``own`` lacks it, and
    it has the same data or the same program.
    """
    old = own.workloads_by_name
    workload = old[name]
    kept = other.workloads_by_name.get(name)
    added = [each for each in other.workloads if each.name not in old and not kept]
    moved = _data(workload) - _data(kept)
    alike = [e for e in other.workloads if moved & (_data(e) - _data(old.get(e.name)))]
    alike = alike or [each for each in added if _program(each) == _program(workload)]
    return {each.name: alike == [each] and each in added for each in alike or added}


def _data(workload: Workload | None) -> frozenset[str]:
    return volumes.written_data_sources(workload) if workload else frozenset()


def _program(workload: Workload) -> tuple[object, ...]:
    return workload.image.reference, workload.entrypoint, workload.command


def find_all_names(revisions: Sequence[Deployment], name: str, site: str) -> dict[str, str]:
    """Return the names that a workload may have in any of ``revisions``.

    The value says why a stop at ``site`` cannot cover that name, or is "".
    """
    names = {name: ""}
    for own in (each for each in revisions if name in each.workloads_by_name):
        for other in revisions:
            for candidate, is_certain in find_other_names(own, name, other).items():
                doubt = f"{candidate} of revision {other.version} may be {name} under another name"
                names[candidate] = names.get(candidate) or ("" if is_certain else doubt)
    for revision in revisions if site != ALL_SITES else ():
        for numbered in sorted(_numbered(revision) & names.keys()):
            cause = f"{numbered} has no `every` in revision {revision.version}"
            names[numbered] = f"{cause}, so it belongs to no site"
    return names


def _numbered(revision: Deployment) -> set[str]:
    return {each.name for each in revision.workloads if each.replicas and not each.every}


def after_stop(
    deployment: Deployment, site: str, before: SiteStop | None, names: Collection[str]
) -> tuple[str, ...]:
    """Return the workloads that are stopped at a site once the workloads ``names`` are too.

    No ``names`` stop all of them. ``before`` is the site's current stop order, if any. Raises
    `ConfigError` if a workload does not belong to the site, or a running one needs it.
    """
    local = stoppable_workloads(deployment, site)
    if not local or (names and local.keys().isdisjoint(names)):
        why = f"only workloads with `every` belong to a site, and `sites` must include {site}"
        raise ConfigError(f"{why}; without --site, it stops everywhere")
    stopped = {*names, *(before.workloads if before else ())}
    if not names or ALL_WORKLOADS in stopped:
        return (ALL_WORKLOADS,)
    for name in names:
        if dependants := _running_dependants(local, stopped, name):
            advice = "stop that first, or the whole deployment"
            raise ConfigError(f"{dependants} needs {name}; {advice}")
    return tuple(sorted(stopped))


def after_start(
    deployment: Deployment, site: str, before: SiteStop | None, names: Collection[str]
) -> tuple[str, ...]:
    """Return a site's stopped workloads after starting ``names``, or all if there are none."""
    if before is None or not names:
        return ()
    if not any(map(before.includes, names)):
        return before.workloads
    local = stoppable_workloads(deployment, site)
    stopped = set(filter(before.includes, local)).difference(names)
    for name in filter(local.__contains__, names):
        needs = dependencies.direct_dependencies(local[name])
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


def describe_conflict(before: Deployment, after: Deployment, stop: SiteStop) -> str:
    """Return why a stop forbids going from one revision to another, with the remedy, or ""."""
    option = "" if stop.site == ALL_SITES else f" --site {stop.site}"
    problem = _revision_problem(before, after, stop)
    return problem and f"{problem}; run `edgectl start {stop.name}{option}` first"


def _revision_problem(before: Deployment, after: Deployment, stop: SiteStop) -> str:
    """Return why the new revision ``after`` conflicts with a stop order, or "".

    It conflicts if it could start a stopped workload again, as by renaming it. It also conflicts if
    a running workload would depend on a stopped one, and so wait for ever.
    """
    new = stoppable_workloads(after, stop.site)
    place = describe_place(stop.site)
    for name in filter(stop.includes, stoppable_workloads(before, stop.site)):
        names = {name, *find_other_names(before, name, after)}
        local = {each for each in names if each in new and not stop.includes(each)}
        numbered = names.intersection(_numbered(after)).difference(new)
        if escaping := join_truncated(sorted(local | numbered)):
            return f"{name} is stopped{place}, and this change could start it as {escaping}"
    stopped = [name for name in new if stop.includes(name)]
    for name in stopped:
        if dependants := _running_dependants(new, stopped, name):
            return f"{dependants} needs {name}, which is stopped{place}"
    return ""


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
