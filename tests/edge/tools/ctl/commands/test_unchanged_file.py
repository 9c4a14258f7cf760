"""A file that has not changed since release 0.6.0 keeps its defaults, even in a new revision."""

from pathlib import Path

import pytest

from edge import manifest
from edge.api.deployments import Status
from edge.model import control_labels
from edge.tools.ctl.fleet import prefetch
from edge.tools.ctl.waiting import watch
from tests.support import builders, deploying_site, scripted_site

pytestmark = pytest.mark.slow
bare_site = deploying_site.site
SHOP = 'name = "shop"\n[workload.db]\nimage = "registry.example/db:1"\n'
DATA = 'volumes = ["data:/data"]\n'
SETTINGS = {
    "default": DATA,
    "written-mode": f'{DATA}failover = "available"\n',
    "small-site": f"{DATA}replicate = {{ failover_after = 30 }}\n",
    "credential": 'env = { DB_PASSWORD = "hunter2-Xy9kQ" }\n',
}


@pytest.fixture
def site(bare_site, monkeypatch):
    """Return a site whose commands return as soon as they have signed."""
    monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: Status(name="shop", version=0))
    scripted_site.skip_order_waits(monkeypatch)
    monkeypatch.setattr(prefetch, "prefetch_deploy_requests", lambda _: None)  # once per process
    assert bare_site.run("node revoke n3 --yes") == 0
    Path("fleet").mkdir()
    return bare_site


def sign_as_released(site, settings, edit=lambda workload: workload):
    """Write a manifest, sign what release 0.6.0 made of it, and return the file's workloads."""
    Path("fleet/shop.toml").write_text(SHOP + settings)
    parsed = manifest.parse(SHOP + settings)
    images = {e: builders.image(reference=e.rpartition(":")[0]) for e in manifest.images(parsed)}
    workloads = manifest.resolve(parsed, images)
    assert not site.hub.submit(builders.deployment("shop", workloads=tuple(map(edit, workloads))))
    return workloads


@pytest.mark.parametrize("case", SETTINGS)
def test_apply_keeps_a_stop_and_signs_nothing(site, case):
    sign_as_released(site, SETTINGS[case])
    assert site.run("stop shop --yes") == site.run("apply fleet") == 0
    assert (site.revision.version, site.ledger.fleet_order("shop").version) == (1, 1)


@pytest.mark.parametrize("case", SETTINGS)
def test_apply_ends_a_stop_in_a_revision_and_changes_nothing_else(site, case, monkeypatch):
    scripted_site.sign_stops_as_revisions(monkeypatch)
    workloads = sign_as_released(site, SETTINGS[case])
    assert site.run("stop shop --yes") == 0
    assert site.run("apply fleet") == 0
    assert (site.revision.version, site.revision.workloads) == (3, workloads)


@pytest.mark.parametrize("case", SETTINGS)
def test_apply_after_a_move_changes_no_setting(site, case):
    def move(workload):
        return control_labels.with_move_request(workload, "shop/db.1", "n1", 1)

    workloads = sign_as_released(site, SETTINGS[case], move)
    assert site.run("apply fleet") == 0
    assert site.revision.workloads == workloads


def test_apply_after_leave_data_signs_nothing(site):
    sign_as_released(site, DATA, lambda each: control_labels.with_leave_data(each, ["n2"]))
    assert (site.run("apply fleet"), site.revision.version) == (0, 1)


@pytest.mark.parametrize("edit", ["[rollout]\n", "replicas = 2\n"])
def test_an_edit_of_the_file_brings_the_new_defaults(site, edit):
    sign_as_released(site, DATA)
    assert site.run("stop shop --yes") == 0
    Path("fleet/shop.toml").write_text(SHOP + DATA + edit)
    site.run("apply fleet")
    assert site.revision.workloads[0].failover == "none"


def test_an_exported_manifest_does_not_repeat_leave_data(site):
    sign_as_released(site, DATA, lambda each: control_labels.with_leave_data(each, ["n2"]))
    assert site.run("show shop") == 0
    (exported,) = manifest.parse(site.out.decode()).workloads
    assert not control_labels.leaves_data_on(exported.template, "n2")
