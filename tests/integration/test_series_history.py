"""The history of application metrics in a real hub, behind its Mosquitto."""

import json
import shutil
import time

import pytest

from edge import topics
from edge.mqtt.events import MqttMessage
from edge.util.units import MIB
from tests.support import builders, fake_devices, hubs, real_hub, registries
from tests.support.disks_and_cgroups import tmpfs
from tests.support.real_hub import FLEET
from tests.support.series_batches import encode_batch

pytestmark = pytest.mark.long
N1 = builders.Device("n1")
SERIES = topics.telemetry_series(FLEET, N1.name)
STORED = topics.stored(FLEET, N1.name)
RULES = """
name = "cold"

[workload.mqtt]
image = "REGISTRY/web:1"
every = "site"
telemetry = true
alerts.correct = { metric = "temp_c", sensors = ["free*"], above = 9 }
alerts.wrong-metric = { metric = "app_temp_c", above = 9 }
alerts.wrong-sensor = { metric = "temp_c", sensors = ["freezer", "fridge"], above = 9 }
"""


async def subscribe(device):
    await device.broker.subscribe(STORED)
    # The hub handles this retained report only once it has subscribed to all topics.
    before = real_hub.nodes(device.hub)
    await device.report()
    device.hub.until("n1 has reported", lambda: real_hub.nodes(device.hub) != before)


async def exchange(device, batch):
    """Return the IDs in the next answer."""
    assert await device.broker.publish(SERIES, batch)
    while (message := await device.until(MqttMessage)).topic != STORED:
        pass
    return json.loads(message.payload)["ids"]


def count_points(hub):
    hub.log_in()
    return len(hub.ask("GET", "/v1/series/1/points")[1]["points"])


async def test_acknowledged_points_survive_a_kill_and_a_restore(tmp_path):
    backup = str(tmp_path / "backup")
    history = tmp_path / "backup.metrics"
    with real_hub.real_hub(tmp_path) as hub:
        hub.adopt()
        async with real_hub.probe(hub, N1, hub.enrol(N1)) as device:
            await subscribe(device)
            assert await exchange(device, encode_batch(at=int(time.time()))) == ["b1"]
            hub.site.process.kill()
        hub.site.process.wait(10)
        hub.site.start()
        assert count_points(hub) == 1
        history.write_text("another file")
        assert real_hub.run(hub, "backup", backup)[0] == 1
        history.unlink()
        for _ in range(2):
            assert real_hub.run(hub, "backup", backup)[0] == 0
        hub.site.stop()
        shutil.rmtree(hub.state)
        content = history.read_bytes()
        history.write_bytes(content[:5000])
        assert real_hub.run(hub, "restore", backup)[0] == 1
        history.write_bytes(content)
        assert real_hub.run(hub, "restore", backup)[0] == 0
        hub.site.start()
        assert count_points(hub) == 1


async def test_a_hub_with_a_full_disk_acknowledges_no_points(tmp_path):
    now = int(time.time())
    with tmpfs(tmp_path / "disk", "size=80m") as disk, real_hub.real_hub(disk) as hub:
        hub.adopt()
        async with real_hub.probe(hub, N1, hub.enrol(N1)) as device:
            await subscribe(device)
            (disk / "filler").write_bytes(bytes(20 * MIB))
            await device.broker.publish(SERIES, encode_batch(id="kept", at=now))
            hub.until("the commit fails", lambda: "metrics.db" in (disk / "hub.log").read_text())
            assert await exchange(device, b'{"id":"probe"}') == ["probe"]
            hub.accept(real_hub.deployment())
            (disk / "filler").unlink()
            assert await exchange(device, encode_batch(at=now)) == ["b1"]
        assert count_points(hub) == 1


def test_doctor_lists_the_rules_that_match_no_series(tmp_path):
    with (
        registries.registry(tmp_path) as registry,
        hubs.site(tmp_path) as hub,
        fake_devices.device_runner() as devices,
    ):
        registry.image("web", "1")
        address = ("--hub", hub.url, "--fingerprint", hub.init())
        hub.start()
        hub.edgectl("fleet", "init", "shop", *address, "--no-passphrase")
        devices.join("n1", hub.edgectl("token", "create", "--site", "home").stdout)
        hub.until("n1 is ready", lambda: "ready" in hub.edgectl("get", "nodes").stdout)
        manifest = tmp_path / "cold.toml"
        manifest.write_text(RULES.replace("REGISTRY", registry.name))
        hub.edgectl("deploy", str(manifest), "--yes")
        assert "wrong-" not in hub.edgectl("doctor").stdout, "the first reading is not due yet"
        device = devices.puppets["n1"]
        devices.complete(device.send_series(encode_batch(at=int(time.time()))))
        hub.until("the batch is stored", lambda: device.received["stored"])
        findings = hub.edgectl("doctor", "-o", "json").stdout
        assert "wrong-metric" in findings
        assert "wrong-sensor" in findings
        assert "correct" not in findings
