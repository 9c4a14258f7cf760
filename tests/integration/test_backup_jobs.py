"""A scheduled job's volume is backed up without a service, and restored before its next run."""

import pytest

from tests.support import restic
from tests.support.labs import wait
from tests.support.replacements import install_new_hardware
from tests.support.restic import backup_lab, set_secret

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
MANIFEST = """
name = "night"

[workload.report]
image = "REGISTRY/web:1"
command = ["sh", "-c", "echo run >> /out/runs"]
volumes = ["out:/out"]
run = { at = "0 0 29 2 *" }
backup = { repository = "SERVER", password_secret = "backup-password" }
"""


def test_a_job_continues_with_its_data_on_new_hardware(tmp_path):
    with (
        backup_lab(tmp_path, "home:1") as lab,
        restic.RestServer(tmp_path / "rest", lab.layout.host_address) as server,
    ):
        set_secret(lab, "night/backup-password", "for-the-reports")
        manifest = lab.manifest("night", MANIFEST.replace("SERVER", server.url("night")))
        lab.edgectl("deploy", "--yes", manifest)
        lab.edgectl("run", "night/report")
        wait(lambda: server.snapshot_ids("night"), "the first backup", within=120)
        lab.edgectl("run", "night/report")
        lab.edgectl("volumes", "backup", "night")
        lab.lab("kill", "n1")
        finish, _ = install_new_hardware(lab, "n1")
        lab.edgectl(*finish)

        def has_run():
            return lab.edgectl("run", "night/report", code=None).returncode == 0

        wait(has_run, "a run on the new device", within=180, every=3)
        lab.edgectl("cp", "volume/night/out:/runs", str(tmp_path / "runs"))
        assert (tmp_path / "runs").read_text().split() == ["run"] * 3
        lab.edgectl("status")
