"""`volumes promote --from BACKUP` with a lost connection, and with a backup of an old schema.

The tests share one lab and run in order.
"""

import subprocess
import sys
import time

import pytest

from tests.support import programs, restic
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
MANIFEST = """
name = "vet"
together = true

[workload.db]
image = "REGISTRY/web:1"
user = "0"
volumes = ["data:/data"]
stop_after = "1s"
backup = { repository = "SERVER", password_secret = "backup-password" }

[workload.migrate]
image = "REGISTRY/web:1"
user = "0"
entrypoint = ["sh", "-c"]
command = ["touch /data/schema-SCHEMA"]
volumes = ["data:/data"]
needs = ["db"]
run = {}

[workload.web]
image = "REGISTRY/web:1"
volumes = ["data:/data"]
needs = ["db", "migrate"]
stop_after = "1s"
health = { command = ["test", "-e", "/data/schema-SCHEMA"], every = "1s" }
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with restic.backup_lab(tmp_path_factory.mktemp("promotions"), "home:1") as running:
        yield running


@pytest.fixture(scope="module")
def server(lab):
    with restic.RestServer(lab.folder / "rest", lab.layout.host_address) as running:
        yield running


@pytest.fixture(scope="module")
def promote(lab, server):
    """The command that goes back to a backup from before a migration and a later write."""

    def deploy(schema):
        text = MANIFEST.replace("SERVER", server.url("vet")).replace("SCHEMA", schema)
        lab.edgectl("deploy", "--yes", lab.manifest("vet", text))

    restic.set_secret(lab, "vet/backup-password", "for-the-patients")
    deploy("1")
    lab.edgectl("volumes", "backup", "vet")
    backup = wait(lambda: lab.rows("volumes")["backups"], "the backup")[0]["id"]
    deploy("2")
    lab.edgectl("exec", "vet/db", "--", "touch", "/data/later")
    return ("volumes", "promote", "vet/data", "--from", backup, "--yes", "--timeout", "90s")


def list_files(lab):
    return set(lab.edgectl("exec", "vet/db", "--", "ls", "/data").stdout.split())


def test_a_promotion_that_fails_during_the_download_changes_nothing(lab, server, promote):
    words = [sys.executable, "-m", programs.EDGECTL, *promote]
    with (
        server.suspended(),
        subprocess.Popen(words, env=lab.environment, stderr=subprocess.PIPE, text=True) as command,
    ):
        assert any("downloading" in line for line in command.stderr)
        time.sleep(8)  # until the device has the request
        lab.lab("kill", "hub")
        print(command.stderr.read())
    lab.lab("boot", "hub")
    assert command.returncode == 5
    wait(lambda: lab.edgectl("exec", "vet/db", "--", "true", code=None).returncode == 0, "n1")
    time.sleep(40)  # for the download, and a swap that must not happen
    assert "later" in list_files(lab)
    assert [each["state"] for each in lab.rows("volumes")["volumes"]].count("diverged") == 0


def test_a_backup_of_an_older_revision_is_migrated(lab, promote):
    def is_accepted():
        """The interrupted promotion holds the volume until its call has timed out."""
        done = lab.edgectl(*promote, code=None)
        print(done.stderr)
        assert done.returncode == 0 or "try again" in done.stderr
        return done.returncode == 0

    wait(is_accepted, "the promotion", within=240, every=10)
    assert list_files(lab) & {"later", "schema-1", "schema-2"} == {"schema-1", "schema-2"}
    lab.edgectl("status")
