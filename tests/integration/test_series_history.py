"""The history of application metrics in a real hub, behind its Mosquitto."""

import json
import shutil
import time

import pytest

from edge import topics
from edge.mqtt.events import MqttMessage
from edge.units import MIB
from tests.support import builders, real_hub
from tests.support.disks_and_cgroups import tmpfs
from tests.support.real_hub import FLEET
from tests.support.series_batches import encode_batch

pytestmark = pytest.mark.long
N1 = builders.Device("n1")
SERIES = topics.telemetry_series(FLEET, N1.name)
STORED = topics.stored(FLEET, N1.name)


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
        assert real_hub.run(hub, "backup", backup, "--metrics")[0] == 1
        history.unlink()
        for _ in range(2):
            assert real_hub.run(hub, "backup", backup, "--metrics")[0] == 0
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
