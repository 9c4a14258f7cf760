"""A recorder saves only its configuration to rest-server, and gets it back on new hardware.

The tests build on each other.
"""

import json
import os

import pytest

from tests.support import restic
from tests.support.labs import wait
from tests.support.replacements import install_new_hardware
from tests.support.restic import backup_lab, set_secret

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
PASSWORD = "for-the-recorder"
REPOSITORY = "home/camera-n1"
STORE = "$(podman info --format '{{.Store.VolumePath}}')/.tutti-replication"
MANIFEST = """
name = "camera"

[workload.recorder]
image = "REGISTRY/web:1"
every = "*"
volumes = ["config:/config", "clips:/media", "/srv/usb:/usb:create"]

[workload.recorder.backup]
repository = "SERVER"
password_secret = "backup-password"
at = "0 0 29 2 *"
exclude = ["clips", "config/cache", "/srv/usb"]
"""
FILL = (
    "mkdir /config/cache; echo one > /config/settings;"
    " for folder in /config/cache /media /usb; do echo clip > $folder/left-out; done"
)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with backup_lab(tmp_path_factory.mktemp("recorder"), "home:1") as lab:
        set_secret(lab, "camera/backup-password", PASSWORD)
        yield lab


@pytest.fixture(scope="module")
def server(lab):
    with restic.RestServer(lab.folder / "rest", lab.layout.host_address) as server:
        yield server


def deploy(lab, repository):
    manifest = lab.manifest("camera", MANIFEST.replace("SERVER", repository))
    return lab.edgectl("deploy", "--yes", manifest).stderr


def shell(lab, command, code=0):
    return lab.edgectl("exec", "camera/recorder", "--", "sh", "-c", command, code=code).stdout


def back_up(lab):
    output = lab.edgectl("volumes", "backup", "camera", "-o", "json").stdout
    return json.loads(output)["backups"][0]["id"]


def test_a_deploy_warns_of_a_repository_that_the_server_refuses(lab, server):
    assert "is not backed up" in deploy(lab, server.url("@{site}/camera/@{node}"))
    lab.edgectl("volumes", "backup", "camera", code=1)
    assert "is not backed up" not in deploy(lab, server.url("@{site}/camera-@{node}"))


def test_excluded_files_are_neither_copied_nor_uploaded(lab, server):
    shell(lab, FILL)
    saved = restic.run(server.folder / REPOSITORY, PASSWORD, "ls", "--no-lock", back_up(lab)).stdout
    for listing in (saved, lab.run("n1", f"find {STORE} -type f")):
        assert "/data/config/settings" in listing
        assert "left-out" not in listing


def test_a_promoted_backup_leaves_the_excluded_volume_in_place(lab):
    backup = back_up(lab)
    shell(lab, "echo two > /config/settings")
    lab.edgectl("volumes", "promote", "camera/config", "--from", backup, "--yes")
    assert shell(lab, "cat /config/settings /media/left-out /usb/left-out") == "one\nclip\nclip\n"


def test_a_replacement_gets_the_configuration_and_reports_the_rest_as_lost(lab):
    shell(lab, "echo three > /config/settings")
    back_up(lab)
    lab.lab("kill", "n1")
    finish, listed = install_new_hardware(lab, "n1")
    assert all(each in listed for each in ("camera/clips: LOST", "config/cache", "/srv/usb"))
    lab.edgectl(*finish)
    wait(lambda: shell(lab, "cat /config/settings", None) == "three\n", "the restore", within=180)
    assert not shell(lab, "ls /media")
    status = lab.edgectl("status", code=None).stdout
    assert "accept-loss camera/clips@n1" in status
    assert "camera/config@n1" not in status


def back_up_new_file(lab, server, name):
    """Return the file's checksum, and the pack that has its data."""
    folder = server.folder / REPOSITORY / "data"
    earlier = set(folder.glob("*/*"))
    checksum = shell(lab, f"head -c 300000 /dev/urandom >/config/{name}; md5sum </config/{name}")
    back_up(lab)
    return checksum, max(set(folder.glob("*/*")) - earlier, key=lambda each: each.stat().st_size)


def test_a_restore_continues_after_a_power_cut(lab, server):
    first, first_pack = back_up_new_file(lab, server, "first")
    second, second_pack = back_up_new_file(lab, server, "second")
    withheld = second_pack.rename(lab.folder / "withheld")
    os.mkfifo(second_pack)  # the server hangs when it opens this
    lab.lab("kill", "n1")
    finish, _ = install_new_hardware(lab, "n1")
    lab.edgectl(*finish, "--timeout", "30s", code=None)
    staged = f"cat {STORE}/staged/*/data/config/first | md5sum"
    wait(lambda: lab.run("n1", staged).split() == first.split(), "the first file", within=180)
    lab.lab("kill", "n1")
    withheld.replace(second_pack)
    withheld = first_pack.rename(withheld)  # so that it cannot be downloaded again
    lab.lab("boot", "n1")
    checksums = "md5sum </config/first; md5sum </config/second"
    wait(lambda: shell(lab, checksums, None) == first + second, "the restore", within=180)
    withheld.rename(first_pack)


def test_a_final_backup_has_the_writes_from_before_a_wipe(lab, server):
    shell(lab, "echo four > /config/settings")
    lab.edgectl("node", "revoke", "n1", "--wipe", "--backup", "--yes")
    dump = ("dump", "--no-lock", "latest", "/data/config/settings")
    assert restic.run(server.folder / REPOSITORY, PASSWORD, *dump).stdout == "four\n"
