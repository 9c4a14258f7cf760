"""``collect`` and `edgectl metrics` through an edit, a flood, a drain and a failover."""

import csv
import json
import shutil
import time
from collections.abc import Iterator

import pytest

from edge.util.units import MIB
from tests.support import manual_node, mqtt_packets, site_broker
from tests.support.host_programs import fill
from tests.support.lab_sensors import connections, publish, wait_for_broker
from tests.support.labs import Lab, wait
from tests.support.mqtt_floods import FLOODS, resident_bytes, send

pytestmark = pytest.mark.long
COLD = """
name = "cold"

[workload.mqtt]
image = "REGISTRY/sensor-broker:1"
user = "1000"
aliases = ["broker"]
every = "site"
serves = ["1884:1883", 8883]
ports = [1883]
publish = "site"
collect = [{ topic = "mqtt://mqtt:1884/z/+", values = { temp_c = "temperature" } }]

[workload.reader]
image = "REGISTRY/web:1"
every = "*"
secrets = { mqtt = "/run/secrets/mqtt" }
files = { "/ca.pem" = "ca.pem" }

[[workload.reader.collect]]
topic = "mqtts://broker/tele/+/SENSOR"
values = { temp_c = "DS18B20.Temperature" }
username = "printer"
password_secret = "mqtt"
ca_file = "/ca.pem"

[[workload.reader.collect]]
topic = "mqtt://LAN_ADDRESS/shellies/+/sensor/temperature"
values = { temp_c = "." }
"""
FLOODED = """
name = "flooded"

[workload.mqtt]
image = "REGISTRY/sensor-broker:1"
user = "1000"
failover = "strict"
serves = [1883]
ports = ["1885:1883"]
collect = [{ topic = "mqtt://mqtt/z/+", values = { t = "t" } }]
"""
FLOOD_SECONDS = 12
"""Longer than a lease."""


@pytest.fixture(scope="module")
def lab(lab_pool, tmp_path_factory) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        root = tmp_path_factory.mktemp("mosquitto")
        fill(root, "mosquitto", "sh")
        with (root / "broker.conf").open("a") as config:
            config.write(f"listener 8883\n{site_broker.write_credentials(root, '')}")
        shutil.copy(root / "ca.pem", lab.folder)
        command = [f"--command={word}" for word in ("/usr/sbin/mosquitto", "-c", "/broker.conf")]
        lab.lab("image", str(root), "sensor-broker:1", *command)
        yield lab


def broker_node(lab: Lab) -> str:
    rows = lab.rows("ps", "cold")
    return next((e["node"] for e in rows if e["workload"] == "mqtt" and e["healthy"]), "")


def wait_for_sensors(lab: Lab, target: str, *sensors: str) -> None:
    def have_arrived() -> bool:
        return {row["sensor"] for row in lab.rows_or_none("metrics", target)} >= set(sensors)

    wait(have_arrived, f"the readings of {sensors}", within=180, every=3)


def test_floods_cost_no_lease_heartbeat_or_memory(lab: Lab) -> None:
    lab.edgectl("deploy", lab.manifest("flooded", FLOODED), "--yes")
    (replica,) = lab.rows("ps", "flooded")
    node = replica["node"]
    container = lab.containers(node, "flooded")
    wait(lambda: "collect" in lab.run(node, f"podman logs {container[0]} 2>&1"), "a subscription")
    daemon = manual_node.daemon(lab, node)
    before = resident_bytes(daemon)
    for kind, make_flood in FLOODS.items():
        packets = (*make_flood(), mqtt_packets.publish(f"z/{kind}", b'{"t":1}'))
        end = time.monotonic() + FLOOD_SECONDS
        send(1885, packets[-1], host=lab.address(node))
        while time.monotonic() < end:
            send(1885, *packets, host=lab.address(node))
        assert resident_bytes(daemon) - before < 8 * MIB
    wait_for_sensors(lab, "flooded", "loud", *FLOODS)
    assert lab.containers(node, "flooded") == container
    events = map(json.loads, lab.edgectl("events", "--after=0", "-o", "json").stdout.splitlines())
    assert {each["kind"] for each in events}.isdisjoint({"dead", "unknown"})
    lab.edgectl("delete", "flooded", "--yes")


def test_readings_follow_the_broker(lab: Lab) -> None:
    text = COLD.replace("LAN_ADDRESS", lab.address("n1"))
    lab.edgectl("secret", "set", "cold/mqtt", "--from-file=-", "--yes", given=site_broker.PASSWORD)
    lab.edgectl("deploy", lab.manifest("cold", text), "--yes")
    home = broker_node(lab)
    (other,) = {"n1", "n2"} - {home}
    wait(lambda: len(connections(lab, home)) >= 5, "all subscriptions")

    before = connections(lab, home), lab.containers(home, "cold")
    edit = '"temperature", rh = "humidity" } }]\nalerts.warm = { metric = "rh", above = 90 }'
    lab.edgectl("deploy", lab.manifest("cold", text.replace('"temperature" } }]', edit)))
    publish(lab, home, "z/lamp", '{"state":"ON"}', "--repeat 300000")
    publish(lab, home, "z/broken", '{"temperature":null}')
    publish(lab, home, "z/=1*1", '{"temperature":-18.5,"humidity":40}')
    publish(lab, home, "tele/tasmota/SENSOR", '{"DS18B20":{"Temperature":3}}')
    publish(lab, home, "shellies/shelly/sensor/temperature", "4.25")
    wait(lambda: "z/broken" in lab.edgectl("doctor", code=None).stdout, "the notice")
    assert (connections(lab, home), lab.containers(home, "cold")) == before
    assert not lab.rows("alerts")

    lab.edgectl("node", "drain", home)
    wait_for_broker(lab, other)
    publish(lab, other, "z/drained", '{"temperature":1}')
    lab.edgectl("node", "uncordon", home)
    wait_for_sensors(lab, "cold/mqtt", "=1*1", "drained")
    wait_for_sensors(lab, "cold/reader@n2", "tasmota", "shelly")

    lab.lab("kill", other)
    wait_for_broker(lab, home)
    wait(lambda: any("u'printer'" in e for e in connections(lab, home)), "the reader to follow")
    publish(lab, home, "z/failed-over", '{"temperature":2}')
    wait_for_sensors(lab, "cold/mqtt", "failed-over")
    assert len({row["source"] for row in lab.rows("metrics", "cold/mqtt")}) == 1
    check_export_and_forget(lab)


def check_export_and_forget(lab: Lab) -> None:
    selection = ("cold/mqtt", "--sensor", "=1*1")
    lines = lab.edgectl("metrics", "export", *selection).stdout.splitlines()
    points = [(row["sensor"], row["metric"], row["min"]) for row in csv.DictReader(lines)]
    assert points == [("'=1*1", "rh", "40"), ("'=1*1", "temp_c", "-18.5")]
    line = lab.edgectl("metrics", "export", *selection, "--metric", "rh", "-o", "json").stdout
    assert json.loads(line)["sensor"] == "=1*1"
    assert "-18.5" in lab.edgectl("metrics").stdout
    assert lab.edgectl("metrics", "forget", *selection, code=None).returncode
    lab.edgectl("metrics", "forget", "cold", "--sensor", "", "--yes", code=2)
    assert len(lab.rows("metrics", "forget", "cold/mqtt", "--sensor", "=*", "--yes")) == 2
    lab.edgectl("metrics", *selection, code=3)
    assert len(lab.rows("metrics", "cold/mqtt")) == 2
