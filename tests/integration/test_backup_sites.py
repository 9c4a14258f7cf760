"""Two one-device sites back up to one append-only server. The tests build on each other."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from edge.util.units import MIB
from node.device.device import open_device_state
from node.settings import Settings
from tests.soak.unattended.hardware import Hardware
from tests.support import labs, leak_search, restic
from tests.support.disks_and_cgroups import tmpfs
from tests.support.labs import wait
from tests.support.replacements import cut_power, install_new_hardware

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SITES = ("rome", "oslo")
PASSWORDS = {site: f"the-password-of-the-repository-in-{site}" for site in SITES}
LOGINS = {site: f"the-login-for-the-backup-server-in-{site}" for site in SITES}
ROWS = "the-confidential-rows-of-the-shop-in-rome"
MANIFEST = """
name = "shop"
secret = { password = { per = "site" }, login = { per = "site" } }

[workload.db]
image = "REGISTRY/web:1"
every = "site"
internal = true
volumes = ["data:/data"]

[workload.db.backup]
repository = "ADDRESS"
password_secret = "password"
at = "* * * * *"
keep = "all"
env = { RESTIC_REST_USERNAME = "@{site}", RESTIC_CACERT = "/etc/backup-ca.pem" }
secrets = { login = "$RESTIC_REST_PASSWORD" }
files = { "/etc/backup-ca.pem" = "server.pem" }
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("sites"), "--site", "rome:1,oslo:1") as lab:
        Hardware(lab, 2048).prepare()
        lab.edgectl("node", "approve", "n1", "n2")
        restic.push_image(lab)
        try:
            yield lab
        finally:
            print(lab.edgectl("events").stdout, lab.edgectl("status", code=None).stdout)


@pytest.fixture(scope="module")
def server(lab):
    options = {"logins": LOGINS, "is_append_only": True, "has_tls": True}
    with (
        tmpfs(lab.folder / "server", "size=16m") as folder,
        restic.BackupServer(folder, lab.layout.host_address, **options) as server,
    ):
        for site in SITES:
            for name, values in {"password": PASSWORDS, "login": LOGINS}.items():
                words = ("secret", "set", f"shop/{name}", "--site", site, "--from-file", "-")
                lab.edgectl(*words, "--yes", given=values[site])
        manifest = MANIFEST.replace("ADDRESS", server.url("@{site}/shop"))
        lab.edgectl("deploy", "--yes", lab.manifest("shop", manifest))
        yield server


@pytest.fixture(scope="module")
def volume(lab, server):
    """Rome's volume, once a backup has a private file of another user."""
    folder = Path(lab.run("n1", "podman volume inspect -f '{{.Mountpoint}}' tutti-shop_data"))
    (folder / "private").mkdir(mode=0o700)
    (folder / "private/rows").write_text(ROWS)
    os.chown(folder / "private", 999, 999)
    wait(lambda: stored_rows(server) == ROWS, "a backup with the rows", within=180, every=10)
    wait(lambda: server.snapshot_ids("oslo/shop"), "the other site's backup", within=180)
    return folder


def stored_rows(server):
    dump = ("dump", "--no-lock", "latest", "/data/data/private/rows")
    return restic.run(server.folder / "rome/shop", PASSWORDS["rome"], *dump, code=None).stdout


def problem(lab):
    lines = lab.edgectl("status", code=None).stdout.splitlines()
    return next((each for each in lines if "shop/db~rome on n1: " in each), "")


def secrets_on_disk(lab, tmp_path):
    """Return every secret of the shop that a copy of Rome's state folder can open."""
    (keys,) = lab.machine("n1").rglob("keys.json")
    folder = tmp_path / "card"
    shutil.copytree(keys.parent, folder, ignore=shutil.ignore_patterns("backup-cache", "net*"))
    device = open_device_state(Settings(state=folder), None, os.urandom, time.time)
    names = (each for each in device.secret_versions() if each.startswith("shop/"))
    return {device.decrypt_secret(name).decode() for name in names}


def run_as_rome(server, site, *arguments):
    login = {"RESTIC_REST_USERNAME": "rome", "RESTIC_REST_PASSWORD": LOGINS["rome"]}
    env = login | {"RESTIC_CACERT": str(server.certificate)}
    return restic.run(server.url(f"{site}/shop"), PASSWORDS["rome"], *arguments, env=env, code=None)


@pytest.mark.usefixtures("volume")
def test_a_devices_keys_do_not_read_another_sites_backups(lab, server, tmp_path):
    assert secrets_on_disk(lab, tmp_path) == {PASSWORDS["rome"], LOGINS["rome"]}
    assert run_as_rome(server, "rome", "snapshots").returncode == 0
    assert run_as_rome(server, "oslo", "snapshots").returncode == 1
    restic.run(server.folder / "oslo/shop", PASSWORDS["rome"], "snapshots", code=12)


@pytest.mark.usefixtures("volume")
def test_a_devices_keys_do_not_remove_its_own_backups(server):
    before = server.snapshot_ids("rome/shop")
    attempt = run_as_rome(server, "rome", "forget", "--prune", "--retry-lock=1m", *before)
    assert "403" in attempt.stderr
    assert before <= server.snapshot_ids("rome/shop")
    assert stored_rows(server) == ROWS


@pytest.mark.usefixtures("volume")
def test_the_hub_has_no_data_and_no_disk_has_a_password(lab, server):
    secrets = [each.encode() for each in (*PASSWORDS.values(), *LOGINS.values())]
    central = (lab.machine("hub"), lab.machine("broker"), lab.state / "logs", server.folder)
    for path in (each for folder in central for each in folder.rglob("*") if each.is_file()):
        content = leak_search.content(path)
        assert not any(leak_search.contains_secret(e, content) for e in (*secrets, ROWS.encode()))
    search = ("find", lab.machine("n1"), "-xdev", "-type", "f", "-exec", "grep", "-lsF")
    patterns = [b"-e" + each for each in (*secrets, ROWS.encode())]
    matches = subprocess.run((*search, *patterns, "{}", "+"), capture_output=True, check=False)
    assert {each.rpartition(b"/")[2] for each in matches.stdout.split()} == {b"rows"}


def test_a_promoted_backup_has_the_private_file(lab, server, volume):
    snapshot = restic.snapshots(server.folder / "rome/shop", PASSWORDS["rome"])[-1]["short_id"]
    (volume / "private/rows").write_text("a bad migration")
    lab.edgectl("volumes", "promote", "shop/data@n1", "--from", snapshot, "--yes")
    assert (volume / "private/rows").read_text() == ROWS
    assert (volume / "private").stat().st_uid == 999


@pytest.mark.parametrize("fault", ["full", "read-only", "no-local-space"])
def test_a_fault_is_reported_harms_nothing_and_ends_by_itself(lab, server, volume, fault):
    containers = wait(lambda: lab.containers("n1", "shop"), "the workload")
    wait(lambda: not problem(lab), "working backups", within=180, every=5)
    before = server.snapshot_ids("rome/shop")
    filler = (server.folder if fault == "full" else lab.machine("n1")) / "filler"
    remount = ("mount", server.folder, "-o")
    if fault == "read-only":
        wait(lambda: not subprocess.call((*remount, "remount,ro")), "no open files")
    else:
        left = 64 * 1024 if fault == "full" else 250 * MIB
        size = shutil.disk_usage(filler.parent).free - left
        subprocess.check_call(("fallocate", "-l", str(size), filler))
    try:
        (volume / fault).write_bytes(os.urandom(MIB))
        print(wait(lambda: problem(lab), "the problem", within=180, every=5))
        during = server.snapshot_ids("rome/shop")
    finally:
        filler.unlink(missing_ok=True)
        subprocess.check_call((*remount, "remount,rw"))
    wait(lambda: server.snapshot_ids("rome/shop") > during, "the next backup", within=240)
    wait(lambda: not problem(lab), "the end of the problem", within=60, every=5)
    assert before <= during
    assert lab.containers("n1", "shop") == containers
    restic.run(server.folder / "rome/shop", PASSWORDS["rome"], "check", "--no-lock", "--read-data")


def test_a_replacement_restores_after_a_root_key_rotation(lab, volume):
    lab.edgectl("root", "rotate", "--no-passphrase")
    lab.edgectl("deploy", "--yes", "shop.toml")
    assert {row["revision"] for row in lab.rows("ps", "shop")} == {1}
    cut_power(lab, "n1")
    finish, _ = install_new_hardware(lab, "n1")
    lab.edgectl(*finish)
    wait(lambda: lab.containers("n1", "shop"), "the workload", within=180, every=2)
    assert (volume / "private/rows").read_text() == ROWS


@pytest.mark.usefixtures("volume")
def test_deleting_the_deployment_ends_a_stalled_backup_and_leaves_nothing(lab, server):
    def helpers():
        return lab.run("n1", "podman ps -aq --filter label=tutti.backup")

    def files():
        return [*lab.layout.machine("n1").run.glob("node/*/tutti-backup-*")]

    server.stop()
    wait(lambda: files() and helpers(), "a backup", within=120, every=1)
    lab.edgectl("delete", "shop", "--yes")
    wait(lambda: not (files() or helpers()), "the end of the backup", within=30, every=1)
    wait(lambda: not any(lab.machine("n1").glob("*/backup-cache/*")), "the cache's removal")
