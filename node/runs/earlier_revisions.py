"""Decides whether a run-once job has already finished in an earlier revision.

The operator signs the first revision whose run counts (`Replica.counts_from`). A workflow counts
only as a whole, because a step that has yet to succeed needs the output of the jobs before it.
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

    The result is "" if there is no such run, or if this revision's own run has already started.
    ``jobs`` has the deployment's local jobs by name.
    """
    members = {name: jobs[name] for name in _connected_jobs(job.workload.name, jobs)}
    members[job.workload.name] = job
    done = set()
    for name, member in members.items():
        record = records[member.slot]
        if any(e.attempts and attempts.run_id(e.name) == job.version for e in record.runs):
            return ""
        successes = _successful_revisions(member, record, inherited[member.slot])
        if any(job.counts_from <= each <= job.version for each in successes):
            done.add(name)
    skipped: set[str] = set()
    while more := {e for e in members.keys() - done - skipped if _skips(jobs[e], done, skipped)}:
        skipped |= more
    if members.keys() != done | skipped:
        return ""
    return "done" if job.workload.name in done else "skipped"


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
