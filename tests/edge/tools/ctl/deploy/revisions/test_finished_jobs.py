"""Which edits of a revision make a finished run-once job run again."""

import pytest
from msgspec.structs import replace

from edge.model import Run, control_labels
from edge.tools.ctl.deploy.revisions import finished_jobs, stored_holds
from edge.tools.ctl.deploy.revisions.equivalence import is_revision_unchanged
from tests.support import builders
from tests.support.stored_holds import with_stored_hold

WEB = builders.workload("web", every="site", replicas=0, failover="available")
JOB = builders.workload("load", every="site", replicas=0, run=Run())
NEW_WEB = replace(WEB, command=("new",))


def revision(number, *workloads):
    return builders.deployment("shop", number, workloads=workloads)


def after(old, *workloads):
    return finished_jobs.with_labels(revision(old.version + 1, *workloads), old, {})


def first(signed, site="", name="load"):
    return control_labels.first_counted_run(signed.workloads_by_name[name], signed.version, site)


@pytest.mark.parametrize(
    ("others", "is_repeated"),
    [
        ((control_labels.with_cache_marks(WEB, ["thumbnails"]),), False),
        ((replace(WEB, failover="strict", lease=30.0),), False),
        ((WEB, replace(WEB, name="admin")), False),
        ((), False),
        ((NEW_WEB,), True),
        ((replace(NEW_WEB, name="renamed"),), True),
        ((WEB, replace(JOB, name="report", needs=("load",))), True),
    ],
)
def test_only_a_changed_program_repeats_the_job(others, is_repeated):
    assert first(after(revision(1, WEB, JOB), *others, JOB)) == (2 if is_repeated else 1)


def test_a_job_that_is_added_again_ignores_its_old_runs():
    assert first(after(after(revision(1, WEB, JOB), WEB), WEB, JOB)) == 3


def test_the_label_alone_is_no_change():
    signed = after(revision(1, WEB, JOB), WEB, JOB)
    assert is_revision_unchanged(signed, after(signed, WEB, JOB))
    assert is_revision_unchanged(signed, revision(3, WEB, JOB))


def test_a_held_site_runs_the_job_when_its_own_programs_change():
    start = revision(1, WEB, JOB)
    held = after(start, *with_stored_hold(start, start, "a").workloads)
    updated = after(held, *stored_holds.carry_holds(held, (NEW_WEB, JOB)))
    released = after(updated, *stored_holds.release_site(updated.workloads, "a"))
    later = after(released, *released.workloads)
    firsts = [(first(each, "a"), first(each, "b")) for each in (held, updated, released, later)]
    assert firsts == [(1, 1), (1, 3), (4, 3), (4, 3)]


def test_many_held_sites_fit_into_the_labels():
    start = revision(1, WEB, JOB)
    held = start
    for number in range(100):
        held = with_stored_hold(held, start, f"site-{number}")
    held = after(start, *held.workloads)
    updated = after(held, *stored_holds.carry_holds(held, (NEW_WEB, JOB)))
    assert len(updated.workloads_by_name["load"].prefer) <= finished_jobs.SITE_EXCEPTIONS_MAX + 1
    assert first(updated, "other") == 3
