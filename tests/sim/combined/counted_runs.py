"""The oracle's own reading of which revisions repeat a finished run-once job.

"A run-once job that has succeeded runs again only when a program changes" (guides/jobs.md). The
labels in which `edgectl` records its decision are not read.
"""

from math import inf

from edge.documents import Deployment
from tests.sim.combined.facts import Facts, content, signed_at


def counted_revisions(facts: Facts, revision: Deployment) -> set[int]:
    """Return the revisions in which a job's success also counts for this one."""
    counted = {revision.version}
    # A deletion takes a number, so no revision precedes the next deploy.
    before = facts.revisions.get((revision.name, revision.version - 1))
    if before is None or facts.repeats_jobs:
        return counted
    if facts.is_rolled_back(before):
        before = facts.fallback(before) or before
    at = signed_at(revision)
    earlier = [each for each in facts.runs(revision.name) if each.began_at < at]
    runs = [each for each in earlier if at < (each.ended_at or inf)] or earlier[-1:]
    # A revision that has not reached every replica leaves older programs running.
    for each in {e.version: e for e in (before, *map(facts.revision, runs))}.values():
        if each.version < revision.version and not _changes_program(each, revision):
            counted |= counted_revisions(facts, each)
    return counted


def _changes_program(old: Deployment, new: Deployment) -> bool:
    before = _programs(old)
    after = _programs(new)
    is_renamed = bool(before.keys() - after.keys() and after.keys() - before.keys())
    is_replaced = any(before[name] != after[name] for name in before.keys() & after.keys())
    return is_renamed or is_replaced or _workflow_steps(old) != _workflow_steps(new)


def _programs(revision: Deployment) -> dict[str, object]:
    return {each.name: content(each) for each in revision.workloads}


def _workflow_steps(revision: Deployment) -> set[tuple[str, str]]:
    """Return each job with each job that it needs."""
    jobs = {each.name: each for each in revision.workloads if each.run}
    return {(name, need) for name, job in jobs.items() for need in job.needs if need in jobs}
