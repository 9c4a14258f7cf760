"""Decides whether a run-once job has already finished, although this device has no such run.

The operator signs the first revision whose run counts (`Replica.counts_from`). A workflow counts
only as a whole, because a step that has yet to succeed needs the output of the jobs before it.

A device learns only of the last success of a job that moves to it. After a rollback, that success
stands for the older revision's too, because an old migration could damage newer data.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from edge.model.handovers import RunAttempts
from edge.names import Slot
from edge.runs import attempts, dependencies
from node.containers.replica import Replica
from node.runs.record import JobRecord

EarlierResult = Literal["", "done", "skipped"]


def _successful_revisions(
    job: Replica, record: JobRecord, inherited: Iterable[RunAttempts]
) -> set[int]:
    """Return the revisions in which a run-once job is known to have succeeded, on any device."""
    done = [each for each in record.runs if each.state == "done"]
    if job.must_repeat:
        return {each.version for each in done if each.began_at}
    elsewhere = (each.run for each in inherited if each.is_done)
    return {job.ended, record.ended, *elsewhere, *(each.version for each in done)}


def earlier_result(
    job: Replica,
    jobs: Mapping[str, Replica],
    records: Mapping[Slot, JobRecord],
    inherited: Mapping[Slot, Iterable[RunAttempts]],
) -> EarlierResult:
    """Return a job's result in a workflow run that counts for its revision.

    The result is "" if there is no such run, or if this revision's own run is what counts.
    ``jobs`` has the deployment's local jobs by name.
    """
    members = {name: jobs[name] for name in _connected_jobs(job.workload.name, jobs)}
    members[job.workload.name] = job
    successes = {
        name: _successful_revisions(each, records[each.slot], inherited[each.slot])
        for name, each in members.items()
    }
    is_rolled_back = any(_has_moved_from_later(e, successes[name]) for name, e in members.items())
    runs = (run for each in members.values() for run in records[each.slot].runs)
    has_started = any(each.attempts and attempts.run_id(each.name) == job.version for each in runs)
    if not is_rolled_back and (has_started or not job.counts_from):
        return ""
    last = attempts.FIRST_SCHEDULED_RUN - 1 if is_rolled_back else job.version
    counted = range(job.counts_from or job.version, last + 1)
    done = {name for name in members if any(each in counted for each in successes[name])}
    skipped: set[str] = set()
    while more := {e for e in members.keys() - done - skipped if _skips(jobs[e], done, skipped)}:
        skipped |= more
    if not is_rolled_back and members.keys() != done | skipped:
        return ""
    return "skipped" if job.workload.name in skipped else "done"


def _has_moved_from_later(job: Replica, successes: set[int]) -> bool:
    """Return whether a job has changed its device, and has succeeded in a later revision.

    For a job that fills a volume, only a success that came with the replicated data counts.
    """
    revisions = {job.ended} if job.fills_volume else successes
    is_later = any(job.version < each < attempts.FIRST_SCHEDULED_RUN for each in revisions)
    return is_later and job.term > 1 and not job.must_repeat


def _skips(step: Replica, done: set[str], skipped: set[str]) -> bool:
    """Return whether a step needs a skipped job, or the failure of one that has succeeded."""
    return any(
        need.workload in skipped or (need.outcome == "failed" and need.workload in done)
        for need in dependencies.job_dependencies(step.workload, step.inputs)
    )


def _connected_jobs(name: str, jobs: Mapping[str, Replica]) -> set[str]:
    """Return the names of all jobs in a job's workflow, which may have several first jobs."""
    links = [{key, *each.inputs} & jobs.keys() for key, each in jobs.items()]
    names = {name}
    while more := {each for link in links if link & names for each in link} - names:
        names |= more
    return names
