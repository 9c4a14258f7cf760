"""Customers leave, and a new one gets the same name. The tests share a lab and run in order."""

import json
import signal
import subprocess
import sys
import tarfile
from contextlib import contextmanager

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.support import replacements, restic
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SHOP = """
name = "shop"
secret.backup-password = { per = "site" }

[workload.db]
image = "REGISTRY/web:1"
every = "site"
telemetry = true
volumes = ["data:/data", "clips:/clips", "cache:/cache:cache"]
replicate = { every = "10s" }
failover = "available"

[workload.db.backup]
repository = "SERVER@{site}/shop"
password_secret = "backup-password"
exclude = ["clips"]

[workload.migrate]
image = "REGISTRY/web:1"
every = "site"
entrypoint = ["sh", "-c", "echo migrated on $EDGE_NODE"]
run = {}
"""
# Its password outlives a site, so it would open the old backups for a new customer.
SHARED = """
name = "shared"

[workload.db]
image = "REGISTRY/web:1"
every = "site"
sites = ["hotel"]
volumes = ["data:/data"]
backup = { repository = "SERVER@{site}/shared", password_secret = "backup-password" }

[workload.notes]
image = "REGISTRY/web:1"
every = "site"
sites = ["hotel"]
volumes = ["notes:/data"]
replicate = { every = "10s" }
failover = "available"
"""
NUMBERED = 'name = "office"\n[workload.web]\nimage = "REGISTRY/web:1"\nsites = ["hotel"]\n'
REMOVE_HOTEL = ("site", "remove", "hotel", "--save-to", "hotel", "--yes")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    folder = tmp_path_factory.mktemp("remove")
    with restic.backup_lab(folder, "hotel:2", "bakery:1") as lab:
        with (lab.layout.hub.state / "hub.toml").open("a") as settings:
            settings.write(f'dashboard = "https://{lab.prefix}.2:8444"\n')
        lab.lab("restart", "hub")
        wait(lambda: states(lab, "hotel") | states(lab, "bakery") == {"ready"}, "the hub", every=2)
        yield lab


@pytest.fixture(scope="module", autouse=True)
def server(lab):
    with restic.BackupServer(lab.folder / "rest", lab.layout.host_address) as server:
        lab.edgectl("secret", "generate", "shop/backup-password", "--site", "*")
        restic.set_secret(lab, "shared/backup-password", "for-all-sites")
        for name, text in (("shop", SHOP), ("shared", SHARED)):
            path = lab.manifest(name, text.replace("SERVER", server.url("")))
            lab.edgectl("deploy", "--yes", "--timeout", "240s", path)
        yield server


def replica(lab, slot):
    deployment, _, name = slot.partition("/")
    return next(each for each in lab.rows("ps", deployment) if each["replica"] == name)


def volume(lab, name, slot="shop/db~hotel"):
    """Return a volume's device and folder."""
    node = replica(lab, slot)["node"]
    podman_name = f"tutti-{slot.partition('/')[0]}_{name}"
    return node, lab.run(node, f"podman volume inspect -f '{{{{.Mountpoint}}}}' {podman_name}")


def write(lab, name, text, slot="shop/db~hotel"):
    node, folder = volume(lab, name, slot)
    lab.run(node, f"echo {text} > {folder}/record")


def states(lab, site):
    return {each["state"] for each in lab.rows_or_none("get", "nodes") if each["site"] == site}


def unrevoked(lab):
    return {each["name"] for each in lab.rows("get", "nodes") if each["state"] != "revoked"}


def secret_names(lab):
    return {each["name"] for each in lab.rows("secret", "list")}


@contextmanager
def interrupted(lab, *words):
    """Run edgectl, yield its messages, and press Ctrl-C after the block."""
    command = (sys.executable, "-m", "edge.tools.ctl.main", *words)
    streams = {"stdin": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    with subprocess.Popen(
        command, env=lab.environment, cwd=lab.folder, text=True, **streams
    ) as run:
        try:
            yield run.stderr
        finally:
            run.send_signal(signal.SIGINT)
            print(run.stderr.read())
    assert run.returncode


def test_a_site_without_a_device_goes_with_its_token_and_secret(lab):
    lab.edgectl("site", "set", "farm", "phone=123")
    lab.edgectl("token", "create", "--site", "farm", "--file", "farm.toml")
    lab.edgectl("secret", "generate", "shop/backup-password", "--site", "farm")
    lab.edgectl("site", "remove", "frm", "--yes", code=ExitCode.NOT_FOUND)
    for _ in range(2):
        lab.edgectl("site", "remove", "farm", "--yes")
    assert {e["state"] for e in lab.rows("token", "list") if e["site"] == "farm"} == {"revoked"}
    assert "shop/backup-password~farm" not in secret_names(lab)


def test_a_refusal_changes_nothing(lab):
    assert "shop/clips" in lab.edgectl(*REMOVE_HOTEL, code=ExitCode.FAILURE).stderr
    lab.edgectl("site", "remove", "hotel", "--export", "--yes", code=ExitCode.USAGE)
    lab.edgectl(*REMOVE_HOTEL[:-1], "--export", code=ExitCode.FAILURE)
    lab.edgectl("site", "remove", "hotel", "--save-to", ".", "--export", "--yes", code=1)
    lab.edgectl("deploy", "--yes", lab.manifest("office", NUMBERED))
    assert "office/web" in lab.edgectl(*REMOVE_HOTEL, "--export", code=ExitCode.FAILURE).stderr
    lab.edgectl("stop", "office")
    assert replica(lab, "shop/db~hotel")["healthy"]
    assert not (lab.folder / "hotel").exists()


def test_an_interrupted_backup_wipes_nothing(lab, server):
    row = replica(lab, "shop/db~hotel")
    (container,) = lab.containers(row["node"], "shop")
    pid = lab.run(row["node"], f"podman inspect -f '{{{{.State.Pid}}}}' {container}")
    reading = json.dumps([{"sensor": "meter", "values": {"energy_kwh_total": 21.5}}])
    socket = f"/proc/{pid}/root/run/tutti/telemetry.sock"
    subprocess.run(("curl", "-sf", "--unix-socket", socket, "-d", reading, "http://x/"), check=True)
    wait(lambda: lab.rows_or_none("metrics", "--site", "hotel"), "the reading", within=180, every=3)
    lab.edgectl("site", "set", "hotel", "phone=456")
    lab.edgectl("rollout", "hold", "shop", "--site", "hotel", "--yes")
    lab.edgectl("dashboard", "--phone", "--site", "hotel")
    write(lab, "data", "outdated")
    with server.suspended(), interrupted(lab, *REMOVE_HOTEL, "--export") as messages:
        assert any("backing up" in line for line in messages)
    assert unrevoked(lab) == {"n1", "n2", "n3"}
    lab.edgectl("start", "shop", "--site", "hotel")
    assert replica(lab, "shop/db~bakery")["healthy"]


def test_a_saved_password_is_never_replaced(lab):
    file = lab.folder / "hotel/secrets/shop/backup-password/hotel"
    password = file.read_text()
    file.write_text("another")
    lab.edgectl(*REMOVE_HOTEL, code=ExitCode.FAILURE)
    assert file.read_text() == "another"
    file.write_text(password)


def test_a_run_that_is_interrupted_in_the_wipe_is_finished_by_the_next(lab, server):
    write(lab, "data", "last-record")
    write(lab, "clips", "last-clip")
    node = replica(lab, "shop/db~hotel")["node"]
    with interrupted(lab, *REMOVE_HOTEL) as messages:
        assert any("wiping" in line or "wiped" in line for line in messages)
    assert unrevoked(lab) == {"n1", "n2", "n3"}
    snapshots = server.snapshot_ids("hotel/shop")
    for each in ("n1", "n2"):
        describe = ("describe", "node", each)
        wait(lambda words=describe: "wipe" in lab.edgectl(*words).stdout, "its return", every=2)
    done = lab.edgectl(*REMOVE_HOTEL)
    print(done.stderr, done.stdout)
    assert server.snapshot_ids("hotel/shop") == snapshots
    assert unrevoked(lab) == {"n3"}
    for each in ("n1", "n2"):
        assert not lab.run(each, "podman volume ls -q")

    folder = lab.folder / "hotel"
    saved = json.loads((folder / "removal.json").read_text())["backups"]["shop/db~hotel"]
    password = (folder / "secrets/shop/backup-password/hotel").read_text()
    dump = ("dump", saved["backup"], "/data/data/record")
    assert restic.run(saved["repository"], password, *dump).stdout == "last-record\n"
    with tarfile.open(folder / f"export/shop/clips@{node}.tar") as export:
        assert export.extractfile("./record").read() == b"last-clip\n"
    assert "21.5" in (folder / "export/readings.csv").read_text()
    assert not list(folder.glob("export/shop/cache*"))
    assert secret_names(lab) == {"shared/backup-password", "shop/backup-password~bakery"}
    assert replica(lab, "shop/db~bakery")["healthy"]


def test_a_new_site_of_the_same_name_inherits_nothing(lab, server):
    assert not lab.rows("dashboard", "links")
    assert not lab.rows("metrics")
    (server.folder / "hotel/shop").rename(server.folder / "closed")
    node = lab.lab("add", "--site", "hotel").strip()
    assert not lab.rows("site", "set", "hotel")["settings"]
    lab.edgectl("secret", "generate", "shop/backup-password", "--site", "hotel")
    lab.edgectl("secret", "sync")
    for slot in ("shop/db~hotel", "shared/notes~hotel"):
        wait(lambda slot=slot: replica(lab, slot)["healthy"], slot, within=180, every=2)
    logs = ("logs", "shop/migrate~hotel")
    wait(lambda: f"on {node}" in lab.edgectl(*logs, code=None).stdout, "the job", every=2)
    assert "record" not in lab.run(node, f"ls {volume(lab, 'data')[1]}")
    wait(lambda: "removed site" in lab.edgectl("ps", "shared").stdout, "the wait", every=2)
    assert not replica(lab, "shared/db~hotel")["healthy"]
    assert "data-lost" not in lab.edgectl("alerts", code=None).stdout
    lab.edgectl(*REMOVE_HOTEL, "--export", code=ExitCode.FAILURE)  # the old customer's folder
    lab.edgectl("volumes", "promote", f"shared/data@{node}", "--empty", "--yes")


def test_an_offline_device_is_revoked_only_if_it_is_named(lab):
    replacements.cut_power(lab, "n3")
    remove = ("site", "remove", "bakery", "--save-to", "bakery", "--yes")
    lab.edgectl(*remove, code=ExitCode.FAILURE)
    lab.edgectl(*remove, "--revoke-unwiped", "n1", code=ExitCode.USAGE)
    assert "n3" in unrevoked(lab)
    result = lab.rows(*remove, "--revoke-unwiped", "n3")
    assert any("n3" in each for each in result["not_erased"])
    assert unrevoked(lab) == {"n4"}
    assert (lab.folder / "bakery/secrets/shop/backup-password/bakery").exists()


def test_the_password_of_a_site_whose_device_was_revoked_earlier_is_saved(lab):
    restic.set_secret(lab, "shop/key", "only-for-n4", "--node", "n4")
    lab.edgectl("node", "revoke", "n4", "--yes")
    lab.edgectl("site", "remove", "hotel", "--yes", code=ExitCode.USAGE)
    lab.edgectl("site", "remove", "hotel", "--yes", "--save-to", "second")
    name = "secrets/shop/backup-password/hotel"
    assert (lab.folder / "second" / name).read_text() != (lab.folder / "hotel" / name).read_text()
    assert secret_names(lab) == {"shared/backup-password"}
