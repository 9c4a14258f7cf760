"""A device that stays locked, or has a plain store, loses no data.

The tests share a lab and run in order. They keep a device locked by damaging both copies of its
slots, and give the key to the kernel themselves.
"""

import json
import shutil
import time
from functools import partial

import pytest

from node.device.sickness import SICK_AFTER
from node.encryption import disk_key, folders
from tests.support import labs
from tests.support.labs import wait
from tests.support.raw_disks import power_off_for_good, settings_of

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
VERDICT_TIMEOUT = SICK_AFTER + 60
LOCKED_BOOTS = 10
WORKLOAD = """
name = "{name}"
[workload.web]
image = "REGISTRY/web:1"
ports = ["{port}:80"]
secrets = {{ password = "/run/secrets/password" }}
"""
DEPLOYMENTS = {
    "single": (8081, 'volumes = ["data:/d"]\nfailover = "none"'),
    "copied": (8082, 'volumes = ["data:/d"]\nfailover = "none"\nreplicate = { every = "10s" }'),
    "strict": (8083, 'failover = "strict"'),
}
MOVING = 'volumes = ["data:/d"]\nfailover = "available"\nreplicate = { every = "10s" }'
MOVING_PORT = 8084
UNTOUCHED_FILES = ("replication.json", "volume-users.json", "volume-terms.json", "images.json")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """n1 runs every replica, and n2 has the copy."""
    with labs.lab(tmp_path_factory.mktemp("locked"), "--encrypt", "--nodes=3") as lab:
        lab.edgectl("node", "cordon", "n2", "n3")
        for name, (port, keys) in DEPLOYMENTS.items():
            deploy(lab, name, port, keys)
        for name in ("single", "copied"):
            rows_file(lab, "n1", name).write_text("sold")
        uncordon(lab, "n2")
        wait(partial(has_copy, lab, "n2", "sold"), "the copy", within=120)
        uncordon(lab, "n3")
        yield lab


def deploy(lab, name, port, keys):
    lab.edgectl("secret", "set", f"{name}/password", "--from-file", "-", given="password")
    text = WORKLOAD.format(name=name, port=port) + keys
    lab.edgectl("deploy", lab.manifest(name, text), "--yes")


def uncordon(lab, node):
    lab.edgectl("node", "uncordon", node)
    lab.edgectl("secret", "sync")


def rows_file(lab, node, deployment):
    volumes = lab.layout.machine(node).podman_storage_dir / "volumes"
    return volumes / f"tutti-{deployment}_data" / "_data" / "rows"


def has_copy(lab, node, text):
    copies = lab.layout.machine(node).podman_storage_dir / "volumes" / ".tutti-replication"
    return any(each.read_text() == text for each in copies.rglob("rows"))


def local_status(lab, node):
    path = lab.layout.machine(node).run / "node" / "status.json"
    return json.loads(path.read_bytes()) if path.exists() else {}


def is_sick(lab, node, cause):
    return any(e["kind"] == f"sick:{cause}" for e in local_status(lab, node).get("problems", ()))


def boot_locked(lab, node):
    lab.lab("boot", node)
    wait(lambda: local_status(lab, node).get("hub") == "connected", f"{node} connects to the hub")


def unlock(lab, node, key):
    disk_key.unlock(settings_of(lab, node), key)


def hub_events(lab):
    return lab.edgectl("events", "-o", "json").stdout


def assert_nothing_was_lost(lab):
    assert "data-lost" not in lab.edgectl("alerts", "-o", "json", code=None).stdout
    assert "data-lost" not in hub_events(lab)
    for machine in lab.layout.nodes:
        assert not (machine.state / "aside").exists()
        damaged = {each.name for each in machine.state.glob("damaged/*")}
        assert damaged <= {folders.SLOTS_FILE_NAME}


def test_locked_boots_keep_all_data_and_neighbours_take_over(lab):
    state = lab.layout.machine("n1").state
    key = power_off_for_good(lab, "n1")
    before = {each: (state / each).read_bytes() for each in UNTOUCHED_FILES}
    names = {each.name for each in state.iterdir()}
    for _ in range(LOCKED_BOOTS - 1):
        boot_locked(lab, "n1")
        lab.lab("kill", "n1")
    boot_locked(lab, "n1")
    wait(partial(is_sick, lab, "n1", "locked"), "the verdict", within=VERDICT_TIMEOUT)
    wait(lambda: "node unlock n1" in lab.edgectl("status", code=None).stdout, "the advice", every=2)
    wait(lambda: lab.containers("n2", "strict") + lab.containers("n3", "strict"), "the failover")
    assert lab.edgectl("describe", "node", "n1").returncode == 0
    assert "locked" in lab.edgectl("volumes", "--on", "n1", code=None).stderr
    assert_nothing_was_lost(lab)
    assert {each: (state / each).read_bytes() for each in UNTOUCHED_FILES} == before
    assert {each.name for each in state.iterdir()}.isdisjoint({"logs", "runs", "files"})
    assert names <= {each.name for each in state.iterdir()} | set(folders.SLOTS_FILES)
    unlock(lab, "n1", key)
    for name in ("single", "copied"):
        wait(partial(lab.fetch, "n1", port=DEPLOYMENTS[name][0]), f"{name} on n1", within=120)
        assert rows_file(lab, "n1", name).read_text() == "sold"
    assert_nothing_was_lost(lab)


def test_locked_device_votes(lab):
    """With the owner off, the last device has a majority only with the locked one."""
    owner = wait(
        lambda: next((e for e in ("n1", "n2", "n3") if lab.containers(e, "strict")), ""), ""
    )
    locked, last = sorted({"n1", "n2", "n3"} - {owner})
    key = power_off_for_good(lab, locked)
    boot_locked(lab, locked)
    wait(partial(is_sick, lab, locked, "locked"), "the verdict", within=VERDICT_TIMEOUT)
    owners_key = power_off_for_good(lab, owner)
    wait(partial(lab.containers, last, "strict"), "the failover", within=120)
    unlock(lab, locked, key)
    lab.lab("boot", owner)
    unlock(lab, owner, owners_key)
    wait(lambda: {each["state"] for each in lab.rows("get", "nodes")} == {"ready"}, "the devices")


def test_standby_that_is_unlocked_first_waits_for_the_last_writes(lab):
    lab.edgectl("node", "cordon", "n2", "n3")
    deploy(lab, "moving", MOVING_PORT, MOVING.replace(" }", ', failover_after = "10s" }'))
    rows_file(lab, "n1", "moving").write_text("old")
    uncordon(lab, "n2")
    wait(partial(has_copy, lab, "n2", "old"), "the copy", within=120)
    uncordon(lab, "n3")
    keys = {each: power_off_for_good(lab, each) for each in ("n2", "n3")}
    rows_file(lab, "n1", "moving").write_text("new")
    keys["n1"] = power_off_for_good(lab, "n1")
    for name in keys:
        boot_locked(lab, name)
    for name in keys:
        wait(partial(is_sick, lab, name, "locked"), "the verdict", within=VERDICT_TIMEOUT)
    unlock(lab, "n2", keys["n2"])
    unlock(lab, "n3", keys["n3"])
    wait(lambda: lab.containers("n2", "strict") + lab.containers("n3", "strict"), "a replica")
    time.sleep(SICK_AFTER)  # nothing must happen
    assert not lab.containers("n2", "moving")
    unlock(lab, "n1", keys["n1"])
    wait(partial(lab.fetch, "n1", port=MOVING_PORT), "the primary", within=120)
    assert rows_file(lab, "n1", "moving").read_text() == "new"


def test_store_that_is_recreated_plain_gets_nothing(lab):
    store = lab.layout.machine("n2").podman_storage_dir
    key = power_off_for_good(lab, "n2")
    shutil.rmtree(store)
    lab.lab("boot", "n2")
    unlock(lab, "n2", key)
    deploy_everywhere = WORKLOAD.format(name="all", port=8085) + 'every = "*"'
    lab.edgectl("secret", "set", "all/password", "--from-file", "-", given="password")
    lab.edgectl(
        "deploy", lab.manifest("all", deploy_everywhere), "--yes", "--timeout=1s", code=None
    )
    wait(partial(lab.containers, "n1", "all"), "the control")
    wait(partial(is_sick, lab, "n2", "plain-folder"), "the verdict", within=VERDICT_TIMEOUT)
    assert [each for each in store.rglob("*") if each.is_file()] == []
    assert disk_key.is_unlocked(settings_of(lab, "n2"))


def test_wipe_destroys_the_key_of_a_locked_device(lab):
    settings = settings_of(lab, "n1")
    power_off_for_good(lab, "n1")
    boot_locked(lab, "n1")
    lab.edgectl("node", "revoke", "n1", "--wipe", "--yes")
    assert not folders.has_slots(settings.state)
    assert list((settings.state / folders.ENCRYPTED_FOLDER).iterdir()) == []
    assert b'"has_destroyed_key":true' in (settings.state / "wipe.json").read_bytes()
