"""Each QoS 1 message that a site's broker has accepted reaches the recorder of ``collect``."""

import json
import os
import select
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from edge.util import syscalls
from tests.support import manual_node
from tests.support.host_programs import fill
from tests.support.lab_sensors import publish, wait_for_broker
from tests.support.labs import Lab, wait
from tests.support.numbered_sensors import NumberedSensors

pytestmark = pytest.mark.long
COLD = """
name = "cold"

[workload.mqtt]
image = "REGISTRY/plain-broker:1"
user = "1000"
every = "site"
serves = [1883]
ports = [1883]
publish = "site"
order = "start-first"
health = { tcp = ":1883" }
secrets = { users = "/run/secrets/users", pw = "/run/secrets/pw" }
reload = "HUP"
collect = [
  { topic = "mqtt://mqtt/door/+", values = { open = "." }, username = "u", password_secret = "pw" },
  { topic = "mqtt://mqtt/n/+", values = { n = "." } },
  { topic = "mqtt://mqtt/leak/+", values = { wet = "." } },
]
alerts.wet = { metric = "wet", above = 0 }
alerts.open = { metric = "open", above = 0, for = "1m" }
"""
NODES = ("n1", "n2", "n3")
FAILOVERS = 10
IN_TRANSIT = 0.5
"""Seconds from the broker to the recorder's log, and from there to this test."""


@pytest.fixture(scope="module")
def lab(lab_pool, tmp_path_factory) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=len(NODES)) as lab:
        root = tmp_path_factory.mktemp("mosquitto")
        fill(root, "mosquitto")
        with (root / "broker.conf").open("a") as config:
            config.write("password_file /run/secrets/users\n")
        set_secret(lab, "pw", "first")
        set_secret(lab, "users", password_file(lab, "first"))
        command = [f"--command={word}" for word in ("/usr/sbin/mosquitto", "-c", "/broker.conf")]
        lab.lab("image", str(root), "plain-broker:1", *command)
        lab.edgectl("deploy", lab.manifest("cold", COLD), "--yes")
        yield lab


@pytest.fixture(scope="module")
def running_sensors(lab: Lab) -> Iterator[NumberedSensors]:
    logs = [lab.layout.run / node / "node/readings.log" for node in NODES]
    with NumberedSensors([lab.address(node) for node in NODES], logs).running() as sensors:
        yield sensors


@pytest.fixture
def sensors(running_sensors: NumberedSensors) -> NumberedSensors:
    take_lost_messages(running_sensors)
    return running_sensors


def set_secret(lab: Lab, name: str, value: str, *options: str) -> None:
    lab.edgectl("secret", "set", f"cold/{name}", "--from-file", "-", *options, given=value)


def password_file(lab: Lab, password: str) -> str:
    path = lab.folder / f"users-{password}"
    subprocess.run(["mosquitto_passwd", "-c", "-b", path, "u", password], check=True)
    return path.read_text()


def wait_for_door(lab: Lab, sensor: str, state: str) -> None:
    def has_state() -> bool:
        rows = lab.rows_or_none("metrics", "cold")
        return (sensor, state) in {(row["sensor"], row["state"]) for row in rows}

    wait(has_state, f"{sensor} to be {state}", within=200, every=3)


@contextmanager
def failed_over(lab: Lab) -> Iterator[str]:
    """Yield the broker's new device, while the former one is off."""
    former = broker_node(lab)
    others = [each for each in NODES if each != former]
    lab.lab("kill", former)
    try:
        (node,) = wait(lambda: [e for e in others if lab.containers(e, "cold")], "a move", every=2)
        wait_for_broker(lab, node)
        yield node
    finally:
        lab.lab("boot", former)
        wait(lambda: all(e["state"] == "ready" for e in lab.rows("get", "nodes")), former, every=1)


def broker_node(lab: Lab) -> str:
    """Ask Podman, because the hub still has the old report of a device that has just booted."""

    def only_node() -> str:
        nodes = [node for node in NODES if lab.containers(node, "cold")]
        return nodes[0] if len(nodes) == 1 else ""

    return wait(only_node, "one broker", every=1)


def wait_for_messages(sensors: NumberedSensors) -> None:
    enough = len(sensors.accepted) + 30
    wait(lambda: len(sensors.accepted) >= enough, "the broker to accept messages", within=90)


def take_lost_messages(sensors: NumberedSensors) -> dict[int, float]:
    """Return the losses since the previous call, once the recorder has caught up."""
    wait_for_messages(sensors)
    accepted = {number: sensors.accepted.pop(number) for number in list(sensors.accepted)}
    wait(lambda: max(sensors.recorded, default=0) > max(accepted) + 20, "later readings", within=60)
    lost = {number: accepted[number] for number in accepted.keys() - sensors.recorded}
    print(f"{len(accepted)} accepted, {len(lost)} not recorded")
    return lost


def wait_for_alert(lab: Lab, sensor: str) -> None:
    wait(lambda: f" {sensor} wet" in str(lab.rows("alerts")), sensor, within=120, every=2)


@pytest.mark.timeout(600)
def test_door_that_opened_before_a_failover_alerts_until_it_closes(lab: Lab) -> None:
    def has_alert() -> bool:
        return " front open" in str(lab.rows("alerts"))

    publish(lab, broker_node(lab), "door/front", "ON")
    wait_for_door(lab, "front", "pending")
    with failed_over(lab) as node:
        lab.lab("restart", "hub")
        socket.create_connection((f"{lab.prefix}.2", 8443), 5).close()
        wait(has_alert, "the alert", within=240, every=5)
        publish(lab, node, "door/front", "OFF")
        wait(lambda: not has_alert(), "the alert to end", within=240, every=5)


def test_standby_logs_in_with_the_previous_password(lab: Lab) -> None:
    def has_warned(node: str) -> bool:
        lines = lab.edgectl("events", "--after=0", "-o", "json").stdout.splitlines()
        return any(
            e["kind"] == "old password" and e["node"] == node for e in map(json.loads, lines)
        )

    set_secret(lab, "pw", "second", "--wait")
    set_secret(lab, "users", password_file(lab, "second"), "--wait")
    set_secret(lab, "pw", "third", "--wait")
    with failed_over(lab) as node:
        publish(lab, node, "door/back", "ON")
        wait_for_door(lab, "back", "pending")
        wait(lambda: has_warned(node), "the standby to report the old password", every=2)
    set_secret(lab, "users", password_file(lab, "third"), "--wait")


def test_start_first_update_loses_nothing(lab: Lab, sensors: NumberedSensors) -> None:
    sensors.alarms.append(("leak/update", time.monotonic()))
    lab.edgectl("deploy", lab.manifest("cold", COLD + 'env = { A = "1" }'), "--yes")
    wait(lambda: not sensors.alarms, "the old container to stop", within=120)
    assert not take_lost_messages(sensors)
    wait_for_alert(lab, "update")


def test_container_restart_loses_nothing(lab: Lab, sensors: NumberedSensors) -> None:
    lab.edgectl("restart", "cold/mqtt")
    assert not take_lost_messages(sensors)


def test_daemon_restart_loses_nothing(lab: Lab, sensors: NumberedSensors) -> None:
    node = broker_node(lab)
    container = lab.containers(node, "cold")
    publish(lab, node, "leak/retained", "OFF", "-q 1 -r")
    wait_for_messages(sensors)
    daemon = manual_node.daemon(lab, node)
    os.kill(daemon, signal.SIGINT)  # as `systemctl restart` does
    wait(lambda: not Path(f"/proc/{daemon}").exists(), "the daemon to exit")
    publish(lab, node, "leak/retained", "ON", "-q 0 -r")
    publish(lab, node, "leak/queued", "ON")
    lab.lab("start", node)
    assert not take_lost_messages(sensors)
    assert lab.containers(node, "cold") == container
    wait_for_alert(lab, "retained")
    wait_for_alert(lab, "queued")


def test_topics_without_a_reading_are_listed(lab: Lab) -> None:
    publish(lab, broker_node(lab), "leak/cellar", "damp")
    rows = wait(lambda: lab.rows("metrics", "cold", "--skipped"), "the topic", every=1)
    assert [row["topic"] for row in rows] == ["leak/cellar"]


def test_drain_loses_nothing(lab: Lab, sensors: NumberedSensors) -> None:
    node = broker_node(lab)
    lab.edgectl("node", "drain", node)
    wait(lambda: broker_node(lab) != node, "the broker to move", every=1)
    lab.edgectl("node", "uncordon", node)
    assert not take_lost_messages(sensors)


@pytest.mark.timeout(1200)
def test_failovers_lose_only_what_the_dead_device_had(lab: Lab, sensors: NumberedSensors) -> None:
    for number in range(FAILOVERS):
        node = broker_node(lab)
        sensors.alarms.append((f"leak/failover-{number}", time.monotonic()))
        died_at = cut_power(lab, node)
        wait(lambda: not sensors.alarms, "the new broker", within=90)
        for accepted_at in take_lost_messages(sensors).values():
            assert abs(accepted_at - died_at) < IN_TRANSIT
        lab.lab("boot", node)
        wait_for_alert(lab, f"failover-{number}")
        wait(lambda: all(e["state"] == "ready" for e in lab.rows("get", "nodes")), node, every=1)


def cut_power(lab: Lab, node: str) -> float:
    """Return when the device's daemon died."""
    daemon = syscalls.pidfd_open(manual_node.daemon(lab, node))
    with os.fdopen(daemon), ThreadPoolExecutor() as pool:
        killing = pool.submit(lab.lab, "kill", node)
        select.select([daemon], [], [], 60)
        died_at = time.monotonic()
        killing.result()
    return died_at
