"""Who unlocks a site with the default encryption. The tests share a lab, and run in order."""

import json
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import pytest

from edge.encryption.reasons import Reason
from edge.encryption.unlockers import ROOT_KEY_NAME
from hub.keys import retired_keys
from node.encryption import disk_key, folders
from node.settings import Settings
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record
from tests.support import lab_operators, labs, raw_disks
from tests.support.encrypted_lab import (
    ASKING_TIME,
    ELSEWHERE,
    SHOP,
    THIEF,
    TIMEOUT,
    EncryptedLab,
    away_from_hub,
)
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SITE = ("n1", "n2", "n3")
MARKER = b"the card number of a customer"
MANIFEST = """name = "till"
[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80"]
volumes = ["data:/d"]
"""
ASK_NEIGHBOUR = """
import asyncio, sys
from pathlib import Path
from edge.encryption.protocol import Requester
from node.device import identity, slot_store
from node.unlocking import lan

state = Path(sys.argv[1])
lan.TTL_MAX = int(sys.argv[3])
keys = identity.load(state / "keys.json", is_locked=True)
(slot,) = (each for each in slot_store.load(state).slots if each.unlocker.name == "n2")
requester = Requester(keys.device, keys.sign)
address = (sys.argv[2], int(sys.argv[4]))
reply = asyncio.run(lan.ask_neighbour(address, requester.request(slot)))
print(bool(requester.unwrap(slot, reply)))
"""
STOP_AFTER_WRITE = """
import os, sys
from edge.util import files
from node import cli

last = sys.argv.pop(1)
write = files.write

def write_and_stop(path, *args, **options):
    write(path, *args, **options)
    if str(path) == last:
        os._exit(99)

files.write = write_and_stop
cli.main()
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[EncryptedLab]:
    folder = tmp_path_factory.mktemp("unlocking")
    with labs.lab(folder, "--encrypt", "--nodes=3") as lab, away_from_hub(lab) as site:
        lab.edgectl("deploy", lab.manifest("till", MANIFEST), "--yes")
        for device in SITE:
            volumes = lab.layout.machine(device).podman_storage_dir / "volumes"
            (volumes / "tutti-till_data/_data/sales").write_bytes(MARKER)
        yield site


def wait_until_serving(site: EncryptedLab, *devices: str) -> None:
    site.wait_until_unlocked(*devices)
    wait(lambda: all(map(site.lab.fetch, devices)), "the devices serve", within=TIMEOUT)


def test_a_hub_at_the_site_gets_no_slot(site):
    for device in SITE:
        neighbours = [each for each in SITE if each != device]
        site.wait_for(device, neighbours=neighbours, hub_problem=Reason.HUB_AT_SITE)
        assert "hub" not in site.unlockers(device)


def test_a_neighbour_unlocks_a_device_which_then_gets_a_slot_for_a_remote_hub(site):
    site.move(SHOP, *SITE)
    for device in SITE:
        site.power_cycle(device)
        site.wait_for(device, is_locked=False, has_hub=True, last_address=SHOP)
        assert site.last_unlocker(device) in SITE


def test_a_neighbour_records_each_unlock_but_no_rehearsal(site):
    recorded = [text for each in SITE for text in site.events(each, "neighbour-unlocked")]
    for device in SITE:
        assert f"{site.last_unlocker(device)} unlocked {device}" in recorded
    assert len(recorded) == len(set(recorded))  # each device has booted once


def test_a_neighbour_does_not_answer_through_a_router(site):
    def is_answered(ttl: int) -> bool:
        arguments = (str(site.state("n1")), site.lab.address("n2"), str(ttl))
        command = (sys.executable, "-c", ASK_NEIGHBOUR, *arguments, str(Settings().mesh_port))
        prefix = site.controller.machine_exec_prefix("n1")
        output = subprocess.check_output([*prefix, *command], env=labs.python_environment())
        return output.strip() == b"True"

    wait(lambda: is_answered(255), "n2 answers on the LAN")
    assert not is_answered(254)


def test_a_stolen_site_stays_locked_and_serves_again_at_its_own_address(site):
    keys = {disk_key.read(raw_disks.settings_of(site.lab, each)) for each in SITE}
    site.move(THIEF, *SITE)
    site.power_cycle(*SITE)
    site.assert_stay_locked(*SITE, hub_problem=Reason.OTHER_ADDRESS)
    for device in SITE:
        site.wait_for(device, address=THIEF, last_address=SHOP)
        assert not raw_disks.find_on_raw_disk(site.lab, device, {MARKER, *keys})

    site.move(SHOP, *SITE)
    site.power_cycle(*SITE)
    wait_until_serving(site, *SITE)
    assert "the hub" in map(site.last_unlocker, SITE)
    assert "key-released" in site.lab.edgectl("events", "-o", "json").stdout


def test_a_device_that_reaches_its_neighbours_through_the_broker_needs_an_operator(site):
    site.hardware.power_off("n1")
    site.move(ELSEWHERE, "n1")
    site.hardware.split(["n1"], ["n2", "n3"])
    site.power_on("n1")
    site.assert_stay_locked("n1", hub_problem=Reason.OTHER_ADDRESS)

    def has_alert() -> bool:
        return ELSEWHERE in site.lab.edgectl("alerts", "-o", "json", code=None).stdout

    wait(has_alert, "the alert names the new address", within=TIMEOUT, every=2)
    assert not site.has_key("n1")
    command = ("exec", "till/web@n1", "--", "cat", "/d/sales")
    assert "cannot prove its identity" in site.lab.edgectl(*command, code=1).stderr
    site.lab.edgectl("node", "unlock", "n1", "--address", ELSEWHERE)
    site.wait_for("n1", is_locked=False, has_hub=True, last_address=ELSEWHERE)

    def can_exec() -> bool:
        return MARKER.decode() in site.lab.edgectl(*command, code=None).stdout

    wait(can_exec, "exec works on the unlocked device", within=TIMEOUT, every=1)


def test_the_hub_alone_unlocks_a_device_with_a_damaged_slot_file_and_a_wrong_clock(site):
    first, second = (site.state("n1") / each for each in folders.SLOTS_FILES)
    site.hardware.power_off("n1")
    first.write_bytes(bytes(100))
    site.hardware.power_on("n1", has_clock=False)
    site.wait_for("n1", is_locked=False, has_hub=True)
    assert site.last_unlocker("n1") == "the hub"
    assert first.read_bytes() == second.read_bytes()


def test_a_reboot_waits_until_an_unlocker_is_online(site):
    def is_connected() -> bool:
        return not site.lab.edgectl("logs", "till/web@n1", code=None).returncode

    wait(is_connected, "n1 reaches the hub after its last boot", within=TIMEOUT, every=1)
    machine = site.hardware.layout.machine("n1")
    exchange = Exchange(Settings(state=machine.state, run=machine.run / "node"))
    exchange.updater_folder.mkdir(exist_ok=True)
    exchange.write_record(Record(system="package"))  # a lab has no updater
    site.hardware.split(["n1"], ["n2", "n3"])
    site.move("10.0.0.9", "n1")  # like a new load balancer in front of the hub

    outputs = []
    command = ("node", "reboot", "n1")
    reboot = threading.Thread(
        target=lambda: outputs.append(site.lab.edgectl(*command, code=None)), daemon=True
    )
    reboot.start()
    site.wait_for("n1", hub_problem=Reason.PRIVATE_ADDRESS)
    assert "hub" not in site.unlockers("n1")
    time.sleep(ASKING_TIME)
    assert not exchange.request_file.exists()
    site.move(SHOP, "n1")
    site.hardware.end_split()
    wait(lambda: outputs or exchange.request_file.exists(), "the reboot begins", within=TIMEOUT)
    assert not outputs, outputs[0].stderr
    exchange.write_record(Record(system="package", request=exchange.take_request().id))
    site.power_cycle("n1")
    reboot.join()
    assert outputs[0].returncode == 0, outputs[0].stderr
    assert "unlocker" in outputs[0].stderr + outputs[0].stdout
    site.wait_for("n1", is_locked=False, has_hub=True, last_address=SHOP)


def test_the_slots_follow_the_operators(site):
    lab_operators.add_operator(site.lab, "second")
    wait(lambda: all("second" in site.unlockers(e) for e in SITE), "the new operator's slots")
    site.lab.edgectl("operator", "remove", "second", "--yes")
    wait(lambda: not any("second" in site.unlockers(e) for e in SITE), "their removal")
    assert ROOT_KEY_NAME in site.unlockers("n1")


def test_an_enrolment_survives_a_power_cut_after_each_step(site):
    site.controller.add("lab", is_client=False)
    site.refresh()
    site.move(SHOP, "n4")
    machine = site.hardware.layout.machine("n4")
    join = machine.podman_config_dir / "join.toml"
    site.controller.boot("n4")  # mounts its disk
    site.lab.edgectl("token", "create", "--site=lab", "--encrypt", f"--file={join}")
    (python, _, _, *arguments), variables = site.fleet.daemon_command_and_env("n4")
    environment = labs.python_environment() | variables
    environment["EDGE_NODE_CONTAINERS"] = str(machine.podman_storage_dir)
    for step in ("keys.json", *folders.SLOTS_FILES[:1], "certificate.pem"):
        prefix = (*site.controller.machine_exec_prefix("n4"), python)
        prepare = ("-m", "node.cli", "prepare-disk", f"--state={machine.state}", f"--join={join}")
        subprocess.run([*prefix, *prepare], env=environment, check=True)
        script = ("-c", STOP_AFTER_WRITE, str(machine.state / step), *arguments)
        enrolment = subprocess.run(
            [*prefix, *script], env=environment, check=False, timeout=TIMEOUT
        )
        assert enrolment.returncode == 99, step
        site.controller.kill("n4")
        site.controller.boot("n4")
    assert not site.has_key("n4")
    site.fleet.start("n4")
    site.wait_for("n4", is_locked=False, has_hub=True)


def test_only_an_approved_neighbour_gets_a_slot(site):
    site.wait_for("n4", neighbours=list(SITE))
    assert not any("n4" in site.unlockers(each) for each in SITE)
    site.lab.edgectl("node", "approve", "n4")
    site.wait_for("n1", neighbours=["n2", "n3", "n4"])


def test_an_unlock_by_an_offline_neighbour_after_a_revocation_reaches_the_hub(site):
    def count_unlocks() -> int:
        lines = site.lab.edgectl("events", "-o", "json").stdout.splitlines()
        events = [json.loads(each) for each in lines]
        return sum(e["kind"] == "neighbour-unlocked" and e["peer"] == "n4" for e in events)

    site.wait_for("n4", neighbours=list(SITE))
    assert not count_unlocks()
    site.hardware.power_off("n4")
    site.lab.lab("cut", "broker")
    site.lab.edgectl("node", "revoke", "n4", "--yes")
    site.power_on("n4")
    wait(lambda: site.has_key("n4"), "the unlock", within=TIMEOUT)
    site.hardware.power_off("n4")
    site.lab.lab("heal")
    wait(count_unlocks, "the event", within=TIMEOUT, every=1)


def test_a_revoked_device_stays_locked_on_its_own_lan(site):
    wait(lambda: not any("n4" in site.unlockers(e) for e in SITE), "the removal of its slots")
    site.power_on("n4")
    site.assert_stay_locked("n4", hub_problem=Reason.REVOKED)
    site.hardware.power_off("n4")


def test_a_site_that_was_off_during_a_rekey_unlocks_from_the_restored_hub(site):
    lab = site.lab
    state = site.hardware.layout.hub.state
    backup = lab.folder / "hub.backup"
    site.hardware.power_off(*SITE)
    site.controller.stop_process("hub", "edge-hub")
    lab.run("hub", f"edge-hub rekey --yes && edge-hub backup {backup}")
    shutil.move(state, lab.folder / "lost-hub")
    lab.run("hub", f"edge-hub restore {backup}")
    site.fleet.restart("hub")  # waits until it listens
    fingerprint = json.loads(lab.run("hub", "edge-hub status -o json || true"))["fingerprint"]
    lab.edgectl("hub", "adopt", site.fleet.hub_url, "--fingerprint", fingerprint)

    site.power_on("n1")
    site.wait_for("n1", is_locked=False, has_hub=True)
    assert retired_keys.load(state)
    site.power_on("n2", "n3")
    wait_until_serving(site, *SITE)
    wait(lambda: not retired_keys.load(state), "the old key is deleted", within=2 * TIMEOUT)
    site.power_cycle(*SITE)
    wait_until_serving(site, *SITE)
