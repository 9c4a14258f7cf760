"""What the raw disk of an encrypted device gives away. The tests share a lab and run in order.

n1 and n2 are encrypted. n3 is the control: a plain device at another site, with the same workloads.
"""

import subprocess

import pytest

from edge import sealing
from node.device import identity
from node.device.device import KEYS_FILE
from node.encryption import disk_key, folders
from tests.support import labs, manual_node
from tests.support.labs import wait
from tests.support.leak_search import contains_secret
from tests.support.raw_disks import find_on_raw_disk, read_decisions, settings_of

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
# Manifests are plain on every disk, so the programs assemble their markers.
MANIFEST = """
name = "{name}"

[workload.db]
image = "REGISTRY/web:1"
require = {{ {label} }}
volumes = ["data:/d"]
replicate = {{ every = "10s", copies = {copies} }}
secrets = {{ password = "/run/secrets/password" }}
failover = "none"
telemetry = true
stop_after = "1s"
command = ["sh", "-c", "m=marker; echo $m-{data} >/d/rows; echo $m-log; exec sleep 9999"]
"""
JOBS = """
name = "jobs-{name}"
together = true

[workload.first]
image = "REGISTRY/web:1"
require = {{ {label} }}
run = {{}}
command = ["sh", "-c", "m=marker; echo $m-output >/run/edge/out/rows"]

[workload.second]
image = "REGISTRY/web:1"
needs = ["first"]
run = {{}}
command = ["true"]
"""
IMAGE_MARKER = b"trap 'kill \"$server\" 2>/dev/null; exit 0' TERM INT"
MARKERS = {
    IMAGE_MARKER,
    b"marker-point",
    b"marker-volume",
    b"marker-log",
    b"marker-output",
}
SECRET = b"marker-secret"
SITES = {"closed": ('"tutti.encrypted" = "true"', 1), "open": ('control = "true"', 0)}
COPIES = ".tutti-replication"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("encrypted"), "--encrypt", "--site", "closed:2") as lab:
        token = ("token", "create", "--site", "open", "--label", "control=true")
        lab.edgectl(*token, "--file", "open.toml")
        lab.lab("add", "--join", "open.toml")
        lab.edgectl("node", "cordon", "n2")
        for name in SITES:
            secret = ("secret", "set", f"{name}/password", "--from-file", "-")
            lab.edgectl(*secret, given=SECRET.decode())
        deploy(lab, "point")
        for name, (label, _) in SITES.items():
            lab.edgectl("deploy", lab.manifest(name, JOBS.format(name=name, label=label)), "--yes")
        lab.edgectl("node", "uncordon", "n2")
        lab.edgectl("secret", "sync")
        await_copies(lab, b"marker-point")
        deploy(lab, "volume")
        await_copies(lab, b"marker-volume")
        for name in ("n1", "n3"):
            record_reading(lab, name)
        yield lab


def deploy(lab, data):
    for name, (label, copies) in SITES.items():
        text = MANIFEST.format(name=name, label=label, copies=copies, data=data)
        lab.edgectl("deploy", lab.manifest(name, text), "--yes")


def files_with(marker, *paths):
    done = subprocess.run(
        [b"grep", b"-rlsF", b"-Dskip", marker, *paths], capture_output=True, check=False
    )
    return done.stdout.decode().split()


def await_copies(lab, marker):
    for name in ("n2", "n3"):
        folder = lab.layout.machine(name).podman_storage_dir / "volumes" / COPIES
        wait(lambda folder=folder: files_with(marker, folder), f"a copy on {name}", within=120)


def record_reading(lab, name):
    """Post a metric, and stop the daemon, which then saves it."""
    (socket,) = lab.layout.machine(name).state.glob("published/*/*/*.sock")
    post = (
        "curl",
        "-fsS",
        "--unix-socket",
        socket.name,
        "-d",
        '{"marker_reading": 1}',
        "http://a/",
    )
    subprocess.run(post, cwd=socket.parent, check=True)
    manual_node.end_daemon(lab, name)


def stored_reading(lab, name):
    """Return the compressed record with the reading, as the device has written it."""
    private = folders.private_folder(lab.layout.machine(name).state)
    record = (private / "readings" / "buffer").read_bytes().split()[-1]
    assert contains_secret(b"marker_reading", record)
    return record[:64]


def private_seeds(lab, name):
    keys = identity.load(lab.layout.machine(name).state / KEYS_FILE)
    return {sealing.to_text(each).encode() for each in (keys.seal.seed, keys.wireguard)}


def test_control_has_every_marker_and_both_seeds(lab):
    needles = {*MARKERS, *private_seeds(lab, "n3"), stored_reading(lab, "n3")}
    assert find_on_raw_disk(lab, "n3", needles) == needles


def test_encrypted_devices_have_written_every_marker(lab):
    primary, standby = map(lab.layout.machine, ("n1", "n2"))
    for marker in MARKERS - {b"marker-point"}:
        assert files_with(marker, primary.folder), marker
    assert files_with(SECRET, primary.run)
    assert files_with(b"marker-point", standby.podman_storage_dir / "volumes" / COPIES / "points")


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_raw_disk_has_no_marker_key_or_private_seed(lab, name):
    key = disk_key.read(settings_of(lab, name))
    needles = {*MARKERS, SECRET, *private_seeds(lab, name), key, sealing.to_text(key).encode()}
    assert find_on_raw_disk(lab, name, {*needles, stored_reading(lab, "n1")}) == set()


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_every_plain_file_is_meant_to_be_plain(lab, name):
    names = {each.name for each in lab.layout.machine(name).state.iterdir()}
    assert {e for e in names if e[0] != "."} - set(read_decisions()["names"]["plain"]) == set()


def test_wipe_destroys_the_key_of_a_running_device(lab):
    settings = settings_of(lab, "n1")
    lab.lab("start", "n1")
    wait(lambda: lab.rows("get", "nodes")[0]["state"] == "ready", "n1")
    slots = {(settings.state / each).read_bytes()[-200:] for each in folders.SLOTS_FILES}
    lab.edgectl("node", "revoke", "n1", "--wipe", "--yes")
    assert not disk_key.is_unlocked(settings)
    assert not folders.has_slots(settings.state)
    assert find_on_raw_disk(lab, "n1", slots) == set()
    assert b'"has_destroyed_key":true' in (settings.state / "wipe.json").read_bytes()
