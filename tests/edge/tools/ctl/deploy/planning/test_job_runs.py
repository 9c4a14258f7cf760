"""A revision records since when each job has had its schedule."""

import pytest
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Run, ValueTable, Workload, control_labels
from edge.placement import revision_changes
from edge.status import revision_diff
from edge.tools.ctl.deploy.planning import job_runs
from edge.tools.ctl.deploy.revisions import equivalence, unverified
from node.rollout.limits import LocalDevice
from tests.support import builders

JOB = builders.workload("night", run=Run(at="0 2 * * *"))


def sign(old: Deployment | None, job: Workload, at: float) -> Deployment:
    new = builders.deployment("shop", old.version + 1 if old else 1, workloads=(job,))
    return job_runs.keep_schedules(replace(new, issued_at=at), old)


def since(revision: Deployment) -> float:
    return control_labels.scheduled_since(revision.workloads[0], revision.issued_at)


def test_other_edits_keep_the_time_of_the_schedule():
    second = sign(sign(None, JOB, 100), replace(JOB, command=("new",)), 200)
    assert since(sign(second, replace(JOB, run=replace(JOB.run, retries=2)), 300)) == 100


def test_a_release_keeps_the_time_although_it_cannot_change_labels():
    assert since(replace(sign(None, JOB, 100), version=2, issued_at=200)) == 100


def test_a_revision_without_the_label_counts_from_its_own_time():
    old = replace(builders.deployment("shop", workloads=(JOB,)), issued_at=100)
    assert since(sign(old, JOB, 200)) == 100


@pytest.mark.parametrize(
    "change",
    [
        {"name": "other"},
        {"run": Run(at="0 3 * * *")},
        {"run": Run(at="0 2 * * *", zone="Europe/Berlin")},
        {"replicas": 2},
        {"sites": ("north",)},
    ],
)
def test_a_new_job_schedule_or_replica_counts_from_now(change):
    first = sign(None, JOB, 100)
    assert since(sign(first, replace(first.workloads[0], **change), 200)) == 200


@pytest.mark.parametrize(("key", "expected"), [("night", 200), ("limit", 100)])
def test_only_a_value_of_the_schedule_changes_it(key, expected):
    values = dict.fromkeys(("night", "limit"), ValueTable(default="0 2 * * *"))
    job = replace(JOB, run=replace(JOB.run, templates={"at": "@{night}"}), site_values=values)
    edited = replace(job, site_values=values | {key: ValueTable(default="0 3 * * *")})
    assert since(sign(sign(None, job, 100), edited, 200)) == expected


def test_the_label_alone_is_no_change():
    old = builders.deployment("shop", workloads=(JOB,))
    new = sign(old, JOB, 200)
    device = LocalDevice(name="n1", site="home", labels={})
    assert equivalence.is_revision_unchanged(old, new)
    assert revision_changes.is_unchanged(old, new, JOB.name, device)
    assert not list(unverified.replacement_warnings(old, new))
    assert not revision_diff.diff_fields(JOB, new.workloads[0])
