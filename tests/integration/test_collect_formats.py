"""The manual's rules for common sensors, from a site's Mosquitto to the hub's series and alerts."""

import csv
import json
import subprocess
import time
from datetime import datetime

import pytest

from edge.util.units import DAY, HOUR
from hub.alerts.notifications import delivery
from node.readings import collect_sink
from tests.support import labs, manual, receivers, sensor_messages
from tests.support.cold_rooms import IMAGE, PATIENCE
from tests.support.labs import wait
from tests.support.podman_box import run
from tests.support.sensor_messages import CELSIUS

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

BROKER = """serves = [1883]
command = ["mosquitto", "-c", "/mosquitto-no-auth.conf"]
user = "1883"
ports = [1883]
alerts.warm = { metric = "temp_celsius", above = -15, for = "1m" }
alerts.gas = { metric = "gas_level", above = 1 }
alerts.old = { metric = "temp_celsius", sensors = ["yesterday"], above = 0 }
alerts.silent = { metric = "temp_celsius", sensors = ["resent", "freezer-1"], missing_for = "1m" }
"""
WARM = {"Nexus-TH/11", "plug/DS18B20-2", "truck-7", "Line.Oven.Temperature", "logger"}


@pytest.fixture
def lab(tmp_path):
    with labs.lab(tmp_path, "--nodes", "1") as lab:
        root = tmp_path / "rootfs"
        run("sh", str(manual.DOCS / "examples/cold-rooms/lab-image.sh"), str(root))
        (root / "mosquitto-no-auth.conf").write_text("listener 1883\nallow_anonymous true\n")
        lab.lab("image", str(root), IMAGE)
        rules = sensor_messages.manual_rules().replace("serves = [1883]\n", BROKER)
        lab.edgectl("deploy", lab.manifest("sensors", rules), "--yes", "--timeout=5m")
        yield lab


def publish(lab, topic, payload, *options):
    command = ("mosquitto_pub", "-h", lab.address("n1"), "-q", "1", "-t", topic, "-s", *options)
    subprocess.run(command, input=payload.encode(), check=True)


def send_bad_input(lab, now):
    tags = [
        {"v": 99, "t": now},
        {"id": "Future.Temperature", "v": 99, "t": now + DAY},
        {"id": "Past.Temperature", "v": 99, "t": 0},
        {"id": "Good.Temperature", "v": -40, "t": now},
        *[{"id": "filler", "v": 0}] * 5000,
    ]
    publish(lab, "iotgateway", json.dumps({"values": tags}))
    publish(lab, "loggers/huge", json.dumps([0] * 300_000))


def exported(lab, sensor):
    text = lab.edgectl("metrics", "export", "sensors", "--sensor", sensor).stdout
    rows = csv.DictReader(text.splitlines())
    return [(datetime.fromisoformat(e["time"]).timestamp(), float(e["last"])) for e in rows]


def test_each_format_gives_its_own_series_and_alert(lab):
    start = time.time() // 60 * 60
    resent = sensor_messages.zigbee2mqtt("resent", -20, start - 120)
    expected = {k: v for _, e in sensor_messages.current_messages(start) for k, v in e.items()}
    expected |= {("Good.Temperature", CELSIUS): -40, ("logger", CELSIUS): 9}
    states = dict.fromkeys(WARM, "above") | {"kitchen": "above", "resent": "missing"}

    def has_all_alerts():
        for message, _ in sensor_messages.current_messages(time.time()):
            publish(lab, *message)
        publish(lab, *resent, "--retain")  # as a bridge does after each reconnection
        active = " ".join(str(e["subjects"]) for e in lab.rows("alerts") if not e["ended_at"])
        return all(sensor in active for sensor in states) and active

    with receivers.receiving(host=f"{lab.prefix}.1") as receiver:
        hub_state = next(lab.machine("hub").rglob("hub.db")).parent
        (hub_state / "alerts.toml").write_text(f'[webhook.ops]\nurl = "{receiver.url}"\n')
        time.sleep(2 * delivery.OUTBOX_POLL_INTERVAL)  # until the hub has read the file
        publish(lab, *sensor_messages.zigbee2mqtt("yesterday", 6, start - 31 * HOUR))
        publish(lab, *sensor_messages.batch("logger", {start - 120: 9, start - 300: 1}))
        send_bad_input(lab, time.time())
        active = wait(has_all_alerts, "the alerts", within=2 * PATIENCE, every=15)
        wait(lambda: "yesterday" in str(receiver.posted), "the past alert", within=PATIENCE)
        notified = [json.loads(body)["data"] for _, body in receiver.posted]

    rows = lab.rows("metrics", "sensors")
    values = {(e["sensor"], e["metric"]): e["value"] for e in rows}
    assert values == expected | {("resent", CELSIUS): -20, ("yesterday", CELSIUS): None}
    assert {e["sensor"]: e["state"] for e in rows if e["state"] in {"above", "missing"}} == states
    assert exported(lab, "logger") == [(start - 300, 1), (start - 120, 9)]
    assert exported(lab, "resent") == [(start - 120, -20)]
    assert exported(lab, "yesterday") == [(start - 31 * HOUR, 6)]
    assert "yesterday" not in active
    past = [each for each in notified if "yesterday" in str(each["subjects"])]
    assert past
    assert all(each["began_at"] < each["ended_at"] < start - DAY for each in past)

    findings = lab.edgectl("doctor", code=None).stdout
    print(findings, lab.edgectl("metrics", "sensors").stdout)
    for problem in (collect_sink.UNNAMED, collect_sink.MISTIMED, collect_sink.OVERSIZED):
        assert problem.advice in findings
    skipped = {each["topic"] for each in lab.rows("metrics", "sensors", "--skipped")}
    assert skipped == {"iotgateway", "loggers/huge", "zigbee2mqtt/yesterday"}
