"""The entities and values that the hub publishes for application metrics."""

import json

import pytest

from edge.mqtt.events import PublishResult
from edge.util.units import HOUR
from hub.broker.publisher import Publisher
from tests.support import builders as a
from tests.support import offline_hub
from tests.support.series_batches import NOW, encode_batch

pytestmark = pytest.mark.long


class SensorHub:
    def __init__(self, writer):
        self.writer = writer
        self.broker = offline_hub.FakePublisher()
        self.publisher = Publisher(writer, self.broker)

    async def submit(self, document):
        assert (await offline_hub.post(self.writer, a.signed(document))).status == 200

    async def store(self, node, offset, value):
        point = (offset, value, value, value)
        self.writer.series.receive(node, encode_batch(point, sensors=["a/#+ {{ 1 }}"]))
        await self.writer.series.commit()

    async def entities(self):
        """Return each entity's value by its unique ID."""
        await self.publisher.publish_sensors()
        values = dict(self.broker.passed)
        configs = [json.loads(each) for each in self.broker.retained.values() if each]
        return {e["unique_id"]: json.loads(values[e["state_topic"]])["value"] for e in configs}


@pytest.fixture
async def hub(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, a.Device("n1"), a.Device("n2"))
        hub = SensorHub(writer)
        await hub.submit(a.deployment(name="cold"))
        await hub.store("n1", -180, -18)
        assert not await hub.entities()
        await hub.submit(a.integration(kind="home-assistant", token=""))
        assert await hub.entities()
        yield hub
        writer.series.close()


async def test_an_entity_survives_a_failover_and_never_shows_a_backlog(hub):
    (entity,) = await hub.entities()
    await hub.store("n2", -60, -17)
    await hub.store("n1", -120, 7)
    assert await hub.entities() == {entity: -17}
    hub.writer.clock.now += HOUR
    await hub.store("n2", 0, -16)
    assert await hub.entities() == {entity: None}


async def test_a_wiped_broker_gets_the_entities_again(hub):
    hub.broker.retained.clear()
    hub.publisher.republish_all()
    assert await hub.entities()


async def test_a_series_forgotten_while_the_broker_is_down_is_removed(hub):
    await hub.writer.series.forget(hub.writer.series.rows(hub.writer.state.view(NOW), NOW))
    hub.broker.verdict = PublishResult.OFFLINE
    await hub.publisher.publish_sensors()
    hub.broker.verdict = PublishResult.ACCEPTED
    assert not await hub.entities()


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_a_restarted_hub_removes_entities_after_a_delete_or_disable(hub, is_deleted):
    disabled = a.integration(kind="home-assistant", token="", version=2, is_on=False)
    await hub.submit(a.tombstone(name="cold", version=2) if is_deleted else disabled)
    hub.publisher = Publisher(hub.writer, hub.broker)
    assert not await hub.entities()
