"""Commands sign which revisions' runs count, so that a finished job does not run again."""

import pytest

from edge.model import Run, control_labels
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.volumes import failed_update
from edge.tools.ctl.waiting import data_report, watch
from tests.support import builders, scripted_site

site = scripted_site.site
pytestmark = pytest.mark.slow
WEB = builders.workload("web")
JOB = builders.workload("load", run=Run())


@pytest.fixture
def shop(site, monkeypatch):
    monkeypatch.setattr(watch, "wait_for_revision", lambda fleet, *_, **__: status(fleet))
    scripted_site.skip_order_waits(monkeypatch)
    site.deploy(WEB, JOB)
    return site


def status(fleet):
    return fleet.hub.status("shop")[0]


def first_counted_run(site):
    job = site.revision.workloads_by_name["load"]
    return control_labels.first_counted_run(job, site.revision.version)


def test_no_command_repeats_the_job(shop, monkeypatch):
    scripted_site.sign_stops_as_revisions(monkeypatch)
    commands = ("move shop/web --to n2", "stop shop/web", "stop shop")
    for revision, command in enumerate((*commands, "start shop"), start=2):
        assert shop.run(command) == 0
        assert (shop.revision.version, first_counted_run(shop)) == (revision, 1)


def test_a_repeated_command_signs_nothing(shop):
    assert shop.run("scale shop/web 2") == shop.run("scale shop/web 2") == 0
    assert (shop.revision.version, shop.ledger.fleet_order("shop").version) == (1, 1)


def test_a_start_finds_the_run_from_before_an_unlabelled_stop(shop):
    stopped = tuple(map(overrides.stop_workload, (WEB, JOB)))
    assert not shop.hub.submit(builders.deployment("shop", 2, workloads=stopped))
    assert shop.run("start shop") == 0
    assert first_counted_run(shop) == 1


def test_an_undo_runs_the_job_of_the_other_program(shop):
    changed = builders.workload("web", command=("new",))
    assert not shop.hub.submit(builders.deployment("shop", 2, workloads=(changed, JOB)))
    assert shop.run("move shop/web --to n2") == 0
    assert first_counted_run(shop) == 2
    assert shop.run("rollout undo shop") == 0
    assert shop.revision.workloads_by_name["web"].command == WEB.command
    assert first_counted_run(shop) == 4


@pytest.mark.parametrize("command", ["stop shop/web", "move shop/web --to n2"])
def test_a_script_must_confirm_that_an_older_device_repeats_the_job(shop, command, monkeypatch):
    scripted_site.sign_stops_as_revisions(monkeypatch)
    shop.features.remove("counted-runs")
    shop.report("n1", "shop/web.1", "shop/load.1")
    assert shop.run(command) == 1
    assert shop.revision.version == 1
    assert shop.run(f"{command} --yes") == 0


def test_stopping_the_whole_deployment_needs_no_confirmation(shop, monkeypatch):
    scripted_site.sign_stops_as_revisions(monkeypatch)
    shop.features.remove("counted-runs")
    shop.report("n1", "shop/web.1", "shop/load.1")
    assert shop.run("stop shop") == 0


def test_a_plan_names_the_job_that_runs_again(shop):
    changed = builders.workload("web", command=("new",))
    assert not shop.hub.submit(builders.deployment("shop", 2, workloads=(changed, JOB)))
    assert shop.run("rollout undo shop") == 0
    assert "job load runs again" in shop.err


def test_the_note_after_a_failure_names_the_repeated_job(shop, monkeypatch):
    db = scripted_site.db()
    for revision in (2, 3):
        web = builders.workload("web", command=(f"v{revision}",))
        assert not shop.hub.submit(builders.deployment("shop", revision, workloads=(web, JOB, db)))
    monkeypatch.setattr(failed_update, "affected_writers", lambda *_: set())
    with open_fleet() as fleet:
        note, _ = data_report.describe_failure(fleet, shop.revision, may_wait=False)
    assert "job load" in note


def test_a_command_keeps_the_time_of_a_schedule(shop):
    nightly = builders.workload("night", run=Run(at="0 2 * * *"))
    workloads = (WEB, control_labels.with_scheduled_since(nightly, 100))
    assert not shop.hub.submit(builders.deployment("shop", 2, workloads=workloads))
    assert shop.run("move shop/web --to n2") == 0
    job = shop.revision.workloads_by_name["night"]
    assert shop.revision.version == 3
    assert control_labels.scheduled_since(job, shop.revision.issued_at) == 100
