"""Upgrades a fleet from the last release to the current code, and rolls it back.

The release is checked out and set up as its users would. Its `edgectl lab` creates the
fleet; then each machine starts the current program on its existing state.
"""

import json
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge import joinfile
from edge.tools.lab.layout import HUB_MACHINE_NAME
from node.device.device import CERTIFICATE_FILE, open_device_state
from node.failover.state_machine import NEVER_SEEN_PEER_TIMEOUT, UNCLAIMED_REPLICA_TIMEOUT
from node.failover.takeover_order import EVEN_PARTITION_TAKEOVER_DELAY
from node.settings import Settings
from node.uplink.enrol import enrol
from tests.support import labs, mixed_releases
from tests.support.labs import Lab, wait
from tests.support.mixed_releases import SECRET, Mixed

release = mixed_releases.release
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
HUB_FIRST, DEVICES_FIRST = (
    (HUB_MACHINE_NAME, "n1", "n2", "n3"),
    ("n1", "n2", "n3", HUB_MACHINE_NAME),
)
TIMED_OUT = 7
TAKEN_WITHIN = UNCLAIMED_REPLICA_TIMEOUT + EVEN_PARTITION_TAKEOVER_DELAY + 5.0
"""Seconds until a device takes the work of a neighbour whose claims it cannot read."""
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
replicas = 3
failover = "available"
health = { http = "http://:80/healthz", every = "1s", fail_after = 3 }
"""
TILL = """
name = "till"

[workload.till]
image = "REGISTRY/web:1"
failover = "strict"
health = { http = "http://:80/healthz", every = "1s", fail_after = 3 }
"""
SENSOR = """
name = "sensor"

[workload.reader]
image = "REGISTRY/web:1"
every = "*"
secrets = { token = "/run/secrets/token" }
"""


def changed(version: int) -> str:
    """The manifest of a later version of web."""
    return WEB.replace("[workload.web]", f"[workload.web]\nenv = {{ N = '{version}' }}")


@pytest.fixture
def mixed(release: Path, tmp_path: Path) -> Iterator[Mixed]:
    """Three devices and their hub of the release, with work of every kind."""
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        made = Mixed(lab=lab, old=release)
        network = f"10.{octet}.0.0/24"
        try:
            made.before("lab", "up", "--name", lab.name, "--subnet", network)
            for name, text in (("web", WEB), ("till", TILL)):
                made.before("deploy", lab.manifest(name, text), "--yes")
            made.before("secret", "set", "sensor/token", "--from-file", "-", given=SECRET)
            made.before("deploy", lab.manifest("sensor", SENSOR), "--yes")
            yield made
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


@pytest.mark.parametrize("order", [HUB_FIRST, DEVICES_FIRST], ids=["hub", "devices"])
def test_a_fleet_goes_over_machine_by_machine(mixed: Mixed, order: tuple[str, ...]):
    """Nothing that runs notices; old and new `edgectl` deploy all the way."""
    lab = mixed.lab
    before, running = mixed.healthy(), mixed.containers()
    history = mixed.before("events", "-o", "json").splitlines()
    token = mixed.before("token", "create", "--site", "annex")
    heard = ("n1", "deployment/web", "deployment 4")
    for version, machine in enumerate(order, 2):
        if machine == order[-1]:  # n1 is new by now; the hub, if it goes last, is not
            wait(lambda: heard in mixed.told("accepted"), "an event of a new device")
        mixed.upgrade(machine)
        assert mixed.healthy() == before
        assert mixed.containers() == running
        assert {mixed.secret(node) for node in ("n1", "n2", "n3")} == {SECRET}
        ctl = mixed.before if version % 2 else lambda *words: lab.edgectl(*words).stdout
        ctl("deploy", lab.manifest("web", changed(version)), "--yes")
        before, running = mixed.healthy(), mixed.containers()
    first = json.loads(history[0]).items()
    told = lab.edgectl("events", "-o", "json").stdout.splitlines()
    assert any(first <= json.loads(line).items() for line in told)  # and more, by now

    join, folder = joinfile.parse(token), lab.folder / "n4"
    newcomer = open_device_state(Settings(state=folder), join, os.urandom, time.time)
    enrol(newcomer, join, "n4", iter(join.hubs))
    assert (folder / CERTIFICATE_FILE).exists()
    assert ("n4", "annex") in {(e["name"], e["site"]) for e in lab.rows("get", "nodes")}


def test_a_rename_waits_for_the_last_upgrade_and_survives_a_downgrade(mixed: Mixed):
    """UNTIL 0.8.0: release 0.6.0 takes no part in a layout switch."""
    lab = mixed.lab
    before = mixed.healthy()
    running = mixed.containers()
    *first, last = HUB_FIRST
    for machine in first:
        mixed.upgrade(machine)
    assert mixed.healthy() == before

    renamed = lab.manifest("till", TILL.replace("workload.till", "workload.checkout"))
    waiting = lab.edgectl("deploy", renamed, "--yes", "--now", "--timeout=30s", code=TIMED_OUT)
    assert last in waiting.stdout + waiting.stderr
    assert mixed.healthy() == before
    assert mixed.containers() == running

    mixed.upgrade(last)
    lab.edgectl("rollout", "watch", "till", "--timeout=3m")
    (replica,) = lab.rows("ps", "till")
    owner = replica["node"]
    assert (replica["workload"], replica["healthy"]) == ("checkout", True)
    assert len(running - mixed.containers()) == 1
    assert mixed.containers() - running == set(lab.containers(owner, "till"))

    # After a power cut, the replica starts only with a new lease from the upgraded voters.
    lab.edgectl("node", "cordon", *({"n1", "n2", "n3"} - {owner}))
    lab.lab("kill", owner)
    mixed.before("lab", "boot", owner, "--name", lab.name)
    names = "podman ps --filter label=tutti.deployment=till --format '{{.Names}}'"
    assert "checkout" in wait(lambda: lab.run(owner, names), "the lease", within=180)


def test_a_mixed_site_takes_over_from_the_lost_and_from_nobody_else(mixed: Mixed):
    """Both releases agree on who takes what. Only n1 is new."""
    lab = mixed.lab
    mixed.upgrade("n1")
    places, since = mixed.healthy(), time.monotonic()
    own = {f"web/{replica}" for replica, (node, _) in places.items() if node == "n1"}
    running = set(lab.containers("n1", "web"))

    def takers() -> set[str]:
        return {node for node, slot, _ in mixed.told("takeover") if slot in own}

    # A neighbour that was never heard is not called dead.
    wait(lambda: time.monotonic() > since + NEVER_SEEN_PEER_TIMEOUT, "n1 to hear its neighbours")
    mixed.power_off("n2")
    wait(
        lambda: ("n1", "n2") in {each[:2] for each in mixed.told("dead")},
        "the old hub to hear an event of n1 that has parts",
    )
    mixed.before("lab", "boot", "n2", "--name", lab.name)
    mixed.healthy()
    wait(lambda: time.monotonic() > since + TAKEN_WITHIN, "n3 to have had its time")
    assert not takers()
    assert running <= set(lab.containers("n1", "web"))

    mixed.power_off("n1")
    assert wait(takers, "an old device to say that it took over") <= {"n2", "n3"}


def test_a_downgraded_device_gets_the_update_that_was_retained_compressed(mixed: Mixed):
    """UNTIL 0.8.0: release 0.6.0 reads no compressed messages."""
    lab = mixed.lab
    for machine in (HUB_MACHINE_NAME, "n1"):
        mixed.upgrade(machine)
    mixed.healthy()
    mixed.stop_process("n1")
    newer = lab.manifest("sensor", SENSOR + "env = { N = '2' }\n")
    lab.edgectl("deploy", newer, "--yes", "--now", "--timeout=15s", code=None)

    mixed.before("lab", "start", "n1", "--name", lab.name)
    wait(lambda: ("n1", "message") in {e[:2] for e in mixed.told("refused")}, "n1 to reject it")
    wait(lambda: mixed.healthy()["reader@n1"] == ("n1", 2), "the update of n1")


def test_the_way_back(mixed: Mixed):
    """The hub needs its backup, and learns from the devices what it lost since."""
    lab, backup = mixed.lab, mixed.lab.folder / "backup"
    mixed.healthy()
    mixed.stop_process(HUB_MACHINE_NAME)
    shutil.copytree(mixed.hub, backup)
    for machine in HUB_FIRST:
        mixed.upgrade(machine)
    mixed.healthy()
    lab.edgectl("deploy", lab.manifest("web", changed(2)), "--yes")
    before, running = mixed.healthy(), mixed.containers()

    mixed.stop_process(HUB_MACHINE_NAME)
    shutil.rmtree(mixed.hub)
    shutil.copytree(backup, mixed.hub)
    mixed.downgrade(HUB_MACHINE_NAME)
    wait(lambda: mixed.healthy() == before, "the hub to know of the second version")
    assert mixed.containers() == running
    lab.edgectl("deploy", lab.manifest("web", changed(3)), "--yes")

    before, running = mixed.healthy(), mixed.containers()
    assert before["web.1"][1] == 3
    for machine in ("n1", "n2", "n3"):
        mixed.downgrade(machine)
        assert mixed.healthy() == before
        assert mixed.containers() == running
    mixed.before("deploy", lab.manifest("web", changed(4)), "--yes")
