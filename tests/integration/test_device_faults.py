"""Device faults: wrong clocks, full disks, damaged files, bad tokens and copied keys.

The tests share one lab. Its daemons on n2 and n3 are stopped and replaced by manually started
daemons with their own clocks and disks.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from random import Random

import pytest

from edge import joinfile
from tests.support import builders, labs, manual_node, recipes, seeds
from tests.support.labs import ROOT, Lab, wait
from tests.support.manual_node import Clock, ManualNode

pytestmark = pytest.mark.long

MANIFEST = """
name = "NAME"

[workload.web]
image = "REGISTRY/IMAGE"
ports = ["PORT:80"]
every = "device=NAME"
health = { http = "http://:80/healthz", every = "1s" }
"""
PORTS = {"n1": 8080, "shy": 8081, "full": 8082, "old": 8083, "card": 8084}
BROKEN = "till-b"
"""The device that the manual replaces."""
SHORT_CERTIFICATE_DAYS = 0.00007
"""Six seconds."""
USUAL_CERTIFICATE_DAYS = 90.0
NOT_ALLOWED = 4


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """One device of the lab's own, and two machines without a daemon."""
    with labs.lab(tmp_path_factory.mktemp("devices"), "--nodes", "3") as lab:
        for node in ("n2", "n3"):
            manual_node.end_daemon(lab, node)
        lab.edgectl("node", "label", "n1", "device=n1")
        lab.edgectl("deploy", manifest(lab, "n1"), "--yes")
        yield lab


def manifest(lab: Lab, name: str, image: str = "web:1") -> str:
    """Return the path of a manifest for one device."""
    text = MANIFEST.replace("NAME", name).replace("PORT", str(PORTS[name]))
    return lab.manifest(name, text.replace("IMAGE", image))


def token(lab: Lab, *words: str) -> Path:
    """Make a join file."""
    text = lab.edgectl("token", "create", "--site", "lab", *words).stdout
    path = lab.folder / f"join-{len(list(lab.folder.glob('join-*')))}.toml"
    path.write_text(text)
    return path


def is_healthy_at(lab: Lab, name: str, revision: int) -> bool:
    """Whether a device's deployment is healthy at a revision."""
    rows = [row for row in lab.rows_or_none("ps") if row["deployment"] == name]
    return [(row["revision"], row["healthy"]) for row in rows] == [(revision, True)]


def container_and_pid(lab: Lab, node: str, name: str) -> str:
    """Return id and pid of the one container of a deployment."""
    form = f"--format '{{{{.ID}}}} {{{{.Pid}}}}' --filter label=tutti.deployment={name}"
    return lab.run(node, f"podman ps --no-trunc {form}")


def flip(path: Path, rng: Random) -> bytes:
    """Change one bit of a file; return what was there before."""
    before = path.read_bytes()
    data = bytearray(before)
    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    path.write_bytes(data)
    return before


@pytest.fixture(scope="module")
def rng() -> Random:
    """Return a generator whose seed is shown when a test fails."""
    seed = seeds.seed()
    print(f"seed {seed}")
    return Random(seed)


def failed_join(fleet: Lab, name: str, join: Path) -> tuple[int, str]:
    """Start a device that will be rejected; return its exit code and output."""
    with manual_node.manual_device(fleet, "n2", name, join) as device:
        device.start()
        return device.code(), device.said


def test_rejects_an_expired_token(fleet):
    join = token(fleet, "--expires", "1s")
    time.sleep(1.1)
    code, output = failed_join(fleet, "late", join)
    assert code == NOT_ALLOWED
    assert "the join token is expired or not yet valid" in output


def test_rejects_a_used_up_token(fleet):
    join = token(fleet, "--uses", "1")
    with manual_node.manual_device(fleet, "n2", BROKEN, join) as device:
        device.start()
        wait(device.is_ready, "the first device to join")
    code, output = failed_join(fleet, "second", join)
    assert code == NOT_ALLOWED
    assert "the join token is used up: it was limited to 1 device" in output


def test_replaces_a_broken_device_as_documented(fleet):
    """The replacement has the same name, site and labels."""
    fleet.edgectl("node", "label", BROKEN, "shelf=3")
    section = "guides/devices.md#replace-a-device"
    (revoke,), after = recipes.lines(section), recipes.lines(section, 1)
    fleet.edgectl(*revoke.split()[1:], "--yes")
    join = fleet.folder / "join.toml"
    with manual_node.manual_device(fleet, "n3", BROKEN, join) as device:
        device.start()
        wait(device.is_ready, "the new device to join")
        for line in after:
            fleet.edgectl(*line.split()[1:])
        (row,) = (e for e in fleet.rows("get", "nodes") if e["name"] == BROKEN)
        assert row["id"] == device.ask("status")["device"]
        assert (row["site"], row["labels"]["shelf"]) == ("lab", "3")
    fleet.edgectl("node", "revoke", BROKEN, "--yes")


def test_rejects_a_forged_token_before_contacting_the_hub(fleet):
    """The voucher is validly signed, but the seed does not match it."""
    join = token(fleet)
    seed = 'seed = "' + builders.sealing.to_text(bytes(32)) + '"'
    lines = join.read_text().splitlines()
    join.write_text("\n".join(seed if x.startswith("seed") else x for x in lines))
    code, output = failed_join(fleet, "forger", join)
    assert code == 1
    assert "was issued for another seed (private key); create a new join file" in output
    assert not (fleet.machine("n2") / "forger" / "keys.json").exists()


def test_rejects_a_token_of_another_fleet(fleet):
    text = joinfile.render(
        joinfile.JoinFile(
            fleet=builders.FLEET,
            root=builders.empty_ledger().anchor,
            hubs=(f"https://{fleet.prefix}.2:8443",),
            seed=builders.JOIN.seed,
            voucher=builders.signed(builders.voucher()),
        )
    )
    join = fleet.folder / "join-foreign.toml"
    join.write_text(text)
    code, output = failed_join(fleet, "stray", join)
    assert code == NOT_ALLOWED
    assert f"cannot trust https://{fleet.prefix}.2:8443" in output
    assert f"'{fleet.name}'" in output


def test_rejects_a_second_device_with_the_same_name(fleet):
    code, output = failed_join(fleet, "n1", token(fleet))
    assert code == NOT_ALLOWED
    assert "node replace n1" in output


def test_second_fleet_init_keeps_the_root_key(fleet):
    home = fleet.folder / "home"
    before = {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}
    done = fleet.edgectl("fleet", "init", fleet.name, "--no-passphrase", code=1)
    assert f"cannot create context {fleet.name!r}: it already exists" in done.stderr
    assert before == {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}


def test_interrupted_enrolment_resumes_as_the_same_device(fleet, rng):
    """The first start is killed at random points; exactly one member results."""
    with manual_node.manual_device(fleet, "n2", "torn", token(fleet)) as device:
        seen = set()
        for _ in range(8):
            device.start()
            time.sleep(rng.uniform(0.05, 0.9))
            device.end(signal.SIGKILL)
            keys = device.state / "keys.json"
            seen |= {keys.read_bytes()} if keys.exists() else set()
        device.start()
        wait(device.is_ready, "the device to join at last")
        assert seen <= {(device.state / "keys.json").read_bytes()}
        # The daemon may be writing a file right now, so wait.
        wait(lambda: not list(device.state.rglob("*.part")), "no torn file to be left")
        rows = fleet.rows("get", "nodes")
        assert [row["name"] for row in rows].count("torn") == 1
    fleet.edgectl("node", "revoke", "torn", "--yes")


def test_join_file_is_removed_after_enrolment(fleet):
    """Also if a power cut left it behind. An enrolled device starts without one."""
    with manual_node.manual_device(fleet, "n2", "tidy", token(fleet)) as device:
        text = device.join.read_text()
        for given in (text, text, None):
            if given:
                device.join.write_text(given)
            device.start()
            wait(lambda: device.ask("status"), "the daemon to serve")
            assert not device.join.exists()
            assert device.end() == 0
            (device.run / "status.json").unlink()
        assert "tidy" in {row["name"] for row in fleet.rows("get", "nodes")}
    fleet.edgectl("node", "revoke", "tidy", "--yes")


def test_unapproved_device_runs_nothing_until_approved(fleet):
    join = token(fleet, "--approve", "--label", "device=shy")
    with manual_node.manual_device(fleet, "n2", "shy", join) as device:
        device.start()
        wait(lambda: device.state_at_hub() == "pending", "the device to be pending")
        words = ("deploy", manifest(fleet, "shy"), "--yes", "--allow-unplaced")
        done = fleet.edgectl(*words, "--timeout", "2s", code=None)
        assert "not approved" in done.stderr
        assert not fleet.containers("n2", "shy")
        fleet.edgectl("node", "approve", "shy")
        wait(lambda: is_healthy_at(fleet, "shy", 1), "the approved device to run its work")
        fleet.edgectl("delete", "shy")
    fleet.edgectl("node", "revoke", "shy", "--yes")


def test_cloned_device_raises_an_alarm(fleet):
    with (
        manual_node.manual_device(fleet, "n2", "twin", token(fleet)) as true,
        manual_node.manual_device(fleet, "n3", "twin", true.join) as copy,
    ):
        true.start()
        wait(true.is_ready, "the device to join")
        shutil.copytree(true.state, copy.state)
        copy.start()
        wait(lambda: "reports from two machines" in fleet.edgectl("events").stdout, "the alarm")
        shown = fleet.edgectl("doctor", code=None).stdout
        assert "twin reports from two machines" in shown
        assert "edgectl node revoke twin" in shown
    fleet.edgectl("node", "revoke", "twin", "--yes")


def test_device_restored_from_an_old_disk_image_is_accepted(fleet):
    """Its report counter catches up, so deploys do not wait for it in vain."""
    join = token(fleet, "--label", "device=card")
    with manual_node.manual_device(fleet, "n2", "card", join) as device:
        device.start()
        wait(device.is_ready, "the device to join")
        unfinished = shutil.ignore_patterns("*.part")  # the daemon renames them meanwhile
        yesterday = device.state.with_suffix(".old")
        shutil.copytree(device.state, yesterday, ignore=unfinished)
        device.end()
        device.start()
        fleet.edgectl("deploy", manifest(fleet, "card"), "--yes")
        device.end(signal.SIGKILL)
        shutil.rmtree(device.state)
        yesterday.rename(device.state)
        device.start()
        fleet.edgectl("deploy", manifest(fleet, "card", "web:2"), "--yes")
        assert "two machines" not in fleet.edgectl("doctor", code=None).stdout
    fleet.edgectl("node", "revoke", "card", "--yes")
    fleet.edgectl("delete", "card")


def test_full_disk_delays_a_deploy_and_stops_nothing(fleet):
    """The old revision serves, also after a restart, until space is freed."""
    join = token(fleet, "--label", "device=full")
    with (
        manual_node.manual_device(fleet, "n2", "full", join) as device,
        manual_node.small_disk(device) as ballast,
    ):
        device.start()
        wait(device.is_ready, "the device to join")
        fleet.edgectl("deploy", manifest(fleet, "full"), "--yes")
        before, held = container_and_pid(fleet, "n2", "full"), documents(device)
        manual_node.fill(ballast)
        words = ("deploy", manifest(fleet, "full", "web:2"), "--yes")
        fleet.edgectl(*words, "--timeout", "1s", code=7)
        wait(
            lambda: "No space left on device; free" in fleet.edgectl("events").stdout,
            "the device to report the full disk",
        )
        assert (container_and_pid(fleet, "n2", "full"), documents(device)) == (before, held)
        device.end(signal.SIGKILL)
        fleet.run("n2", f"podman kill {before.split()[0]}")
        device.start()
        serves = lambda: fleet.fetch("n2", port=PORTS["full"])  # noqa: E731 - a name
        assert wait(serves, "a start on a full disk").startswith("web 1")
        ballast.unlink()
        wait(lambda: is_healthy_at(fleet, "full", 2), "the device to catch up")
        # The daemon may be writing a file right now, so wait.
        wait(lambda: not list(device.state.rglob("*.part")), "no torn file to be left")
    fleet.edgectl("node", "revoke", "full", "--yes")
    fleet.edgectl("delete", "full")


def documents(device: ManualNode) -> list[str]:
    """Return the names of the documents a device holds."""
    return sorted(path.name for path in (device.state / "documents").iterdir())


def damage(fleet: Lab, rng: Random, *names: str) -> None:
    """Flip a bit in files of n1 while its daemon is down."""
    manual_node.end_daemon(fleet, "n1")
    state = fleet.machine("n1") / "state"
    mine = device_and_voucher_ids(fleet, state)
    for name in names:
        (path,) = state.glob(name.format(**mine))
        flip(path, rng)
    fleet.lab("start", "n1")


def device_and_voucher_ids(fleet: Lab, state: Path) -> dict[str, str]:
    """Return the IDs of n1 and its voucher, because it also stores its neighbours' documents.

    Its member document must be undamaged.
    """
    (device,) = (row["id"] for row in fleet.rows("get", "nodes") if row["name"] == "n1")
    (member,) = (state / "documents").glob(f"member+{device}*.json")
    envelope = json.loads(member.read_bytes())
    payload = json.loads(base64.b64decode(envelope["payload"]))
    return {"device": device, "voucher": payload["voucher"]}


def device_events(fleet: Lab, kind: str) -> list[str]:
    """Return subject and text of n1's own events of a kind."""
    shown = fleet.run("n1", "edge-node events -n 1000 -o json")
    events = [each for each in json.loads(shown) if each["kind"] == kind]
    return [f"{each['subject']}: {each['text']}" for each in events]


DAMAGED = {
    "documents/deployment+n1.*.json": "moved to damaged/",
    "documents/trust.*.json": "restored from its copy",
    "documents/voucher+{voucher}*.json": "restored from its copy",
    "documents/member+{device}*.json": "restored from its copy",
    "documents/node+{device}*.json": "restored from its copy",
}


def test_repairs_damaged_files_without_restarting_containers(fleet, rng):
    before = container_and_pid(fleet, "n1", "n1")
    damage(fleet, rng, *DAMAGED, "certificate.pem")
    wait(lambda: len(device_events(fleet, "damaged")) == len(DAMAGED), "the damage to be reported")
    shown = "\n".join(device_events(fleet, "damaged"))
    for each in ("moved to damaged/", "restored from its copy"):
        assert shown.count(each) == list(DAMAGED.values()).count(each)
    wait(lambda: "deployment+n1.1.json" in documents_of(fleet), "what was set aside")
    damage(fleet, rng, "share.json", "heads.json")
    more = len(DAMAGED) + len(("share", "heads"))
    wait(lambda: len(device_events(fleet, "damaged")) == more, "the damage to be reported")
    restarted_at = time.time()
    fleet.edgectl("node", "label", "n1", "healed=yes")
    wait(lambda: last_seen(fleet, "n1") > restarted_at, "the device to report again")
    assert container_and_pid(fleet, "n1", "n1") == before


def last_seen(fleet: Lab, name: str) -> float:
    """Return when the hub last saw a device."""
    rows = fleet.rows_or_none("get", "nodes")
    return max((row["last_seen"] for row in rows if row["name"] == name), default=0.0)


def documents_of(fleet: Lab) -> set[str]:
    """Return the names of the documents n1 holds."""
    folder = fleet.machine("n1") / "state" / "documents"
    return {path.name for path in folder.iterdir()}


def test_daemon_exits_on_damaged_keys_and_containers_keep_running(fleet, rng):
    """A changed key would make it another device."""
    before = container_and_pid(fleet, "n1", "n1")
    manual_node.end_daemon(fleet, "n1")
    path = fleet.machine("n1") / "state" / "keys.json"
    whole = flip(path, rng)
    log = fleet.state / "logs" / "n1.edge-node.log"
    try:
        fleet.lab("start", "n1")
        message = "the file is damaged; restore it, or move the state folder aside"
        wait(lambda: message in log.read_text(), "the daemon to log the error")
    finally:
        path.write_bytes(whole)
    wait(lambda: not alive(fleet), "the daemon to end")
    fleet.lab("start", "n1")
    wait(lambda: alive(fleet), "the daemon to start")
    assert container_and_pid(fleet, "n1", "n1") == before


def alive(fleet: Lab) -> bool:
    """Whether n1's daemon runs."""
    return Path(f"/proc/{manual_node.daemon(fleet, 'n1')}").exists()


@pytest.mark.parametrize("place", [0, 4096])
def test_hub_refuses_a_damaged_database_until_restored(fleet, place):
    manual_node.end_daemon(fleet, "hub", "edge-hub")
    folder = fleet.machine("hub") / "state"
    path = folder / "hub.db"
    whole = path.read_bytes()
    try:
        path.write_bytes(whole[:place] + bytes(300) + whole[place + 300 :])
        done = subprocess.run(
            [sys.executable, "-m", "hub.cli", "run", "--state", str(folder)],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            timeout=20,
            check=False,
        )
        assert done.returncode == 1
        assert f"{path}: the database is damaged" in done.stderr
        assert "restore a backup" in done.stderr
    finally:
        path.write_bytes(whole)
        fleet.lab("start", "hub")
    wait(lambda: fleet.rows_or_none("get", "nodes"), "the hub to answer again")


def restart_hub(fleet: Lab, *, certificate_days: float) -> None:
    """Restart the hub and its broker with another certificate lifetime."""
    manual_node.end_daemon(fleet, "hub", "edge-hub")
    path = fleet.machine("hub") / "state" / "hub.toml"
    lines = path.read_text().splitlines()
    kept = [each for each in lines if not each.startswith("certificate_days")]
    kept.append(f"certificate_days = {certificate_days}\n")
    path.write_text("\n".join(kept))
    fleet.lab("start", "hub")
    wait(lambda: fleet.rows_or_none("get", "nodes"), "the hub to answer again")


def test_device_works_with_a_wrong_clock(fleet, tmp_path):
    """In 1970 it joins and renews its certificate; in 2100 it keeps its containers."""
    restart_hub(fleet, certificate_days=SHORT_CERTIFICATE_DAYS)
    clock = Clock(tmp_path / "clock")
    clock.set("@1970-01-02 00:00:00")
    join = token(fleet, "--label", "device=old")
    with manual_node.manual_device(fleet, "n2", "old", join, **clock.environment) as device:
        device.start()
        wait(device.is_ready, "a device in 1970 to join")
        issued_at, first = time.time(), device.certificate
        fleet.edgectl("deploy", manifest(fleet, "old"), "--yes")
        (row,) = [row for row in fleet.rows("ps") if row["deployment"] == "old"]
        assert row["since"] > issued_at - 3600
        before = container_and_pid(fleet, "n2", "old")
        renew_expired_certificate(fleet, device, issued_at, first)
        clock.set("@2100-01-02 00:00:00")
        fleet.edgectl(
            *("deploy", manifest(fleet, "old", "web:2"), "--yes"), *("--timeout", "2s"), code=7
        )
        wait(
            lambda: any("today is 2100-" in each for each in device.events("refused")),
            "the device to reject the operator key as expired",
        )
        assert container_and_pid(fleet, "n2", "old") == before
        clock.set("+0")
        wait(lambda: is_healthy_at(fleet, "old", 2), "the device to catch up")


def renew_expired_certificate(
    fleet: Lab, device: ManualNode, issued_at: float, first: bytes
) -> None:
    """Have the device connect with a certificate that ended."""
    before = container_and_pid(fleet, "n2", "old")
    ends_at = issued_at + SHORT_CERTIFICATE_DAYS * 24 * 3600
    time.sleep(max(0.0, ends_at + 1 - time.time()))
    restarted_at = time.time()
    restart_hub(fleet, certificate_days=USUAL_CERTIFICATE_DAYS)
    wait(lambda: device.certificate != first, "a new certificate")
    wait(lambda: last_seen(fleet, "old") > restarted_at, "the device to be connected again")
    assert container_and_pid(fleet, "n2", "old") == before
