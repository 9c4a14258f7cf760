"""A device with more deletions than a report can list, under the hub of 0.3.0."""

import shutil
import subprocess
import time

import pytest
from msgspec.structs import replace

from edge.ctl.fleet.fleet import open_fleet
from tests.support import labs, mixed_releases
from tests.support.labs import Lab, wait
from tests.support.mixed_releases import Mixed
from tests.support.mixed_replication import received_bytes
from tests.support.release_commits import RELEASE_0_3

release = mixed_releases.release
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.parametrize("release", [RELEASE_0_3], indirect=True),
]
TOTAL = 2100
BATCH = 100
BACKUP_AT = 1400
JOB = """
name = "kept"

[workload.job]
image = "REGISTRY/web:1"
every = "*"
run = { at = "0 0 29 2 *" }
"""


@pytest.fixture
def mixed(release, tmp_path, monkeypatch):
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        fleet = Mixed(lab=lab, old=release)
        options = ("--subnet", f"10.{octet}.0.0/24", "--nodes", "1", "--no-dashboard")
        monkeypatch.setenv("EDGE_HOME", lab.environment["EDGE_HOME"])
        try:
            fleet.before("lab", "up", "--name", lab.name, *options)
            fleet.before("deploy", lab.manifest("kept", JOB), "--yes")
            fleet.upgrade("n1")
            yield fleet
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def wait_for_deployments(fleet, names):
    def is_reported():
        return set(fleet.hub.nodes()[0].revisions) == {"kept", *names}

    wait(is_reported, f"n1 to report {len(names)} previews", within=180, every=0.5)


def deploy(names):
    with open_fleet() as fleet:
        fleet.snapshot.documents("deployment/kept")
        fleet.submit(*(replace(fleet.ledger.deployments["kept"], name=name) for name in names))
        wait_for_deployments(fleet, names)


def delete(names):
    with open_fleet() as fleet:
        fleet.submit(*map(fleet.build_deployment_tombstone, names))
        wait_for_deployments(fleet, ())


def copy_hub(mixed, source, target):
    mixed.stop_process("hub")
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "-a", source, target], check=True)
    mixed.before("lab", "start", "hub", "--name", mixed.lab.name)
    wait(lambda: mixed.lab.rows_or_none("get", "nodes"), "the hub to answer", within=120, every=1)


def test_hub_resends_nothing_and_recovers_every_deletion(mixed):
    lab = mixed.lab
    backup = lab.folder / "backup"
    for start in range(0, TOTAL, BATCH):
        names = [f"preview-{number}" for number in range(start, start + BATCH)]
        deploy(names)
        if start == BACKUP_AT:
            copy_hub(mixed, mixed.hub, backup)
        delete(names)

    def is_quiet():
        before = received_bytes(lab, "n1")
        time.sleep(15)
        return received_bytes(lab, "n1") - before < 2000

    wait(is_quiet, "the hub to stop sending", within=60)

    copy_hub(mixed, backup, mixed.hub)

    def is_recovered():
        return [each["name"] for each in lab.rows_or_none("get", "deployments")] == ["kept"]

    wait(is_recovered, "the restored hub to learn of the deletions", within=180, every=3)
    wait(is_quiet, "the restored hub to stop sending", within=90)
