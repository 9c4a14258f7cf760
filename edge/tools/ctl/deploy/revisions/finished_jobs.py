"""Decides for which run-once jobs a run of an earlier revision counts in the next revision.

A finished job runs again only if a program changes: an image, or another setting that replaces a
container. Otherwise it gets a label with the first revision whose run counts
(`control_labels.with_counted_runs`).
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.rollout import replacement
from edge.runs import dependencies
from edge.tools.ctl.deploy.revisions import overrides

SITE_EXCEPTIONS_MAX = 16
"""The most sites with a label of their own; a workload has at most 64 labels."""


def without_labels(workloads: Iterable[Workload]) -> tuple[Workload, ...]:
    """Return workloads without the labels that depend on the revision's number, to compare them."""
    return tuple(map(control_labels.without_counted_runs, workloads))


def with_labels(
    new: Deployment, old: Deployment, old_by_site: Mapping[str, Deployment]
) -> Deployment:
    """Return a revision in which the jobs that finished in ``old`` stay finished, where they may.

    ``old_by_site`` has the revision that a site runs, if that may be another one. A hold gives a
    site its own programs, so a job with ``every`` is decided separately for such a site.
    """
    jobs = dependencies.run_once_jobs(new.workloads)
    labelled = {each.name: each for each in without_labels(new.workloads)}
    common = _first_revisions(old, new, "")
    sites = {*old.held_sites, *new.held_sites}
    sites.update(site for each in old.workloads for site in control_labels.counted_run_sites(each))
    by_site = {e: _first_revisions(old_by_site.get(e, old), new, e) for e in sorted(sites)}
    for name in jobs:
        first = common[name]
        exceptions = {}
        if overrides.start_workload(labelled[name]).every:
            exceptions = {site: e[name] for site, e in by_site.items() if e[name] != first}
        oldest = sorted(exceptions, key=exceptions.__getitem__)[:-SITE_EXCEPTIONS_MAX]
        first = max([first, *map(exceptions.pop, oldest)])  # never skips a run that is due
        if exceptions or first < new.version:
            firsts = {"": first, **exceptions}
            labelled[name] = control_labels.with_counted_runs(labelled[name], firsts, new.version)
    return replace(new, workloads=tuple(labelled.values()))


def _first_revisions(old: Deployment, new: Deployment, site: str) -> dict[str, int]:
    """Return, for each run-once job of ``new``, the first revision whose run counts at a site."""
    firsts = dict.fromkeys(dependencies.run_once_jobs(new.workloads), new.version)
    if has_same_programs(old, new, site):
        for name in firsts.keys() & dependencies.run_once_jobs(old.workloads):
            job = old.workloads_by_name[name]
            firsts[name] = control_labels.first_counted_run(job, old.version, site)
    return firsts


def has_same_programs(old: Deployment, new: Deployment, site: str = "") -> bool:
    """Return whether ``new`` replaces no program of ``old``; with ``site``, under its hold.

    A workload that is only added or only removed replaces none. Both together may be a rename.
    """
    before = _programs(old, site)
    after = _programs(new, site)
    if _workflow_steps(old) != _workflow_steps(new):
        return False
    if before.keys() - after.keys() and after.keys() - before.keys():
        return False
    names = before.keys() & after.keys()
    return all(replacement.can_keep_container(before[name], after[name]) for name in names)


def _programs(revision: Deployment, site: str) -> dict[str, Workload]:
    """Return each workload as a site runs it, without its failover settings."""
    return {
        name: replace(
            each.with_program(each.held_program(site)),
            failover="none",
            lease=0.0,
            rejoin="keep_longest",
        )
        for name, each in revision.workloads_by_name.items()
    }


def _workflow_steps(revision: Deployment) -> set[tuple[str, dependencies.Dependency]]:
    jobs = dependencies.run_once_jobs(revision.workloads)
    workloads = revision.workloads_by_name
    return {(e, need) for e in jobs for need in dependencies.job_dependencies(workloads[e], jobs)}
