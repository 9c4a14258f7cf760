"""Decides which earlier runs and scheduled times of jobs count in the next revision."""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ValueTable, Workload, control_labels, substitution
from edge.placement import slot_kinds
from edge.runs import dependencies
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.revisions import finished_jobs
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.rollout import old_revisions


def keep_finished_jobs(
    fleet: Fleet,
    request: DeployRequest,
    new: Deployment,
    running: Deployment | None,
    older: Sequence[Deployment],
) -> Deployment:
    """Return the next revision, with the labels that keep its finished jobs from running again.

    ``older`` has the revisions that some replicas run instead of ``running``.
    """
    old = request.based_on or running
    if old is None or request.repeats_jobs or not dependencies.run_once_jobs(new.workloads):
        return replace(new, workloads=finished_jobs.without_labels(new.workloads))
    rows = [row for row in fleet.snapshot.replicas() if row.deployment == new.name]
    lagging = {row.site: each for each in older for row in rows if row.revision == each.version}
    return finished_jobs.with_labels(new, _with_runs_before_stop(fleet, old), lagging)


def keep_schedules(new: Deployment, old: Deployment | None) -> Deployment:
    """Return the next revision, in which each scheduled job records when it got its schedule.

    A device then makes up a run that it missed before this revision was signed.
    """
    workloads = dict(new.workloads_by_name)
    for job in (each for each in new.workloads if each.run and each.run.at):
        before = old.workloads_by_name.get(job.name) if old else None
        since = new.issued_at
        if old and before and old.scope == new.scope and _has_same_runs(before, job):
            since = control_labels.scheduled_since(before, old.issued_at)
        workloads[job.name] = control_labels.with_scheduled_since(job, since)
    return replace(new, workloads=tuple(workloads.values()))


def _has_same_runs(old: Workload, new: Workload) -> bool:
    """Return whether a job keeps its schedule and its replicas.

    An added replica has no history, and would repeat a run from before it existed.
    """
    before, after = (
        (e.run.at, e.run.zone, e.run.templates, e.every, e.replicas, e.require, e.sites)
        if e.run
        else None
        for e in (old, new)
    )
    return before == after and _schedule_values(old) == _schedule_values(new)


def _schedule_values(job: Workload) -> list[ValueTable | None]:
    keys = substitution.referenced_labels(job.run.templates.values()) if job.run else ()
    return [job.site_values.get(key) for key in keys]


def _with_runs_before_stop(fleet: Fleet, revision: Deployment) -> Deployment:
    """Add the labels that a revision lacks if release 0.6.0 signed it while a job was stopped.

    That job last ran in an earlier revision.
    """
    workloads = dict(revision.workloads_by_name)
    stopped = {
        name
        for name in dependencies.run_once_jobs(revision.workloads)
        if not slot_kinds.is_active(workloads[name])
        and control_labels.first_counted_run(workloads[name], revision.version) == revision.version
    }
    if not stopped:
        return revision
    history = old_revisions.fetch_history(fleet, revision.name, fleet.hub.revisions(revision.name))
    for earlier in (each for each in history if each.version < revision.version):
        stopped.intersection_update(dependencies.run_once_jobs(earlier.workloads))
        if not finished_jobs.has_same_programs(earlier, revision):
            break
        for name in sorted(stopped):
            job = earlier.workloads_by_name[name]
            firsts = {"": control_labels.first_counted_run(job, earlier.version)}
            workloads[name] = control_labels.with_counted_runs(
                workloads[name], firsts, revision.version
            )
            if slot_kinds.is_active(job):
                stopped.remove(name)
        if not stopped:
            break
    return replace(revision, workloads=tuple(workloads.values()))
