from pathlib import Path

import pytest

from edge import envelope
from edge.documents import schemas
from edge.mqtt.events import PublishResult
from hub.broker import site_messages
from hub.broker.publisher import Publisher
from node.uplink import recovery
from tests.support import builders, offline_hub
from tests.support.builders import Device, signed
from tests.support.offline_hub import FakePublisher

N1, N2 = Device("n1"), Device("n2")
ROOT = "edge/v1/shop"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The state folder of a new hub."""
    offline_hub.init_hub(tmp_path)
    return tmp_path


def kinds(broker: FakePublisher, topic: str) -> list[str]:
    """The kinds of documents a topic holds."""
    return [type(each).__name__ for each in broker.held(f"{ROOT}/{topic}")]


async def test_deployment_is_published_only_to_its_assigned_device(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await offline_hub.post(writer, signed(builders.deployment()))
        await publisher.publish_queued_topics()
        assert kinds(broker, "nodes/n1/desired") == ["Deployment", "Assignment"]
        assert kinds(broker, "nodes/n2/desired") == []
        assert kinds(broker, "fleet/trust") == ["Trust"]


async def test_unchanged_topics_are_not_published_again(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await offline_hub.post(writer, signed(builders.deployment()))
        await publisher.publish_queued_topics()
        broker.sent.clear()
        writer.queue.publish("n1", "n2")
        writer.queue.queue_fleet_wide_messages()
        await publisher.publish_queued_topics()
        assert broker.sent == []


async def test_republishes_everything_to_a_wiped_broker(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        await offline_hub.post(writer, signed(builders.deployment()))
        before, after = FakePublisher(), FakePublisher()
        await Publisher(writer, before).publish_queued_topics()
        wiped = Publisher(writer, after)
        wiped.republish_all()
        await wiped.publish_queued_topics()
        held = {topic for topic, payload in before.retained.items() if payload}
        assert {topic: after.retained[topic] for topic in held} == {
            topic: before.retained[topic] for topic in held
        }


async def test_messages_that_failed_while_offline_are_sent_again(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        broker = FakePublisher()
        broker.verdict = PublishResult.OFFLINE
        publisher = Publisher(writer, broker)
        publisher.republish_all()
        await publisher.publish_queued_topics()
        assert publisher.published == {}
        broker.verdict = PublishResult.ACCEPTED
        publisher.republish_all()
        await publisher.publish_queued_topics()
        assert kinds(broker, "fleet/trust") == ["Trust"]


async def test_refused_publish_emits_an_event_and_is_not_retried(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        broker = FakePublisher()
        broker.verdict = PublishResult.REFUSED
        publisher = Publisher(writer, broker)
        await publisher.publish_queued_topics()
        events = writer.backlog.take_batch().events
        assert f"{ROOT}/fleet/trust" in {e.subject for e in events if e.kind == "unpublished"}
        broker.sent.clear()
        writer.queue.queue_fleet_wide_messages()
        await publisher.publish_queued_topics()
        assert broker.sent == []


async def test_clears_the_topics_of_a_revoked_device(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await offline_hub.post(writer, signed(builders.deployment()))
        await publisher.publish_queued_topics()
        await offline_hub.post(writer, signed(builders.revocation(devices=(N1.id,))))
        await publisher.publish_queued_topics()
        leaves = ("desired", "secrets", "plan", "wanted", "report", "status")
        topics = [f"{ROOT}/nodes/n1/{leaf}" for leaf in leaves]
        assert [broker.retained[topic] for topic in topics] == [b""] * len(topics)
        assert kinds(broker, "fleet/revocation") == ["Revocation"]
        broker.sent.clear()
        writer.queue.queue_forced_republish("n1")
        await publisher.publish_queued_topics()
        assert set(broker.sent) == set(topics)


async def test_resends_unretained_documents_to_a_reconnected_device(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(site_messages, "LARGE_SITE_DEVICE_COUNT", 0)
    topic = f"{ROOT}/nodes/n1/plan"
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1)
        await writer.run_scheduler()
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await publisher.publish_queued_topics()
        assert [each for each in broker.sent if each == topic] == [topic, topic]
        assert [each for each, _ in broker.passed] == [topic]
        assert kinds(broker, "nodes/n1/plan") == ["Plan"]
        broker.sent.clear()
        writer.queue.publish("n1")
        await publisher.publish_queued_topics()
        assert broker.sent == []
        writer.queue.queue_reconnected_device("n1")
        writer.queue.queue_reconnected_device("n2")
        await publisher.publish_queued_topics()
        assert broker.sent == [topic, topic]


async def test_external_broker_resends_all_messages_to_a_reconnected_device(folder: Path) -> None:
    """Only on the device's own topics, so that other devices get no extra traffic."""
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1)
        await offline_hub.post(writer, signed(builders.deployment()))
        await offline_hub.post(writer, signed(builders.revocation(devices=(N2.id,))))
        broker = FakePublisher()
        publisher = Publisher(writer, broker, is_builtin=False)
        await publisher.publish_queued_topics()
        broker.sent, broker.passed, broker.retained = [], [], {}
        writer.queue.queue_reconnected_device("n1")
        await publisher.publish_queued_topics()
        assert all(each.startswith(f"{ROOT}/nodes/n1/") for each in broker.sent)
        assert kinds(broker, "nodes/n1/desired") == ["Deployment", "Assignment"]
        *bundles, notice = (payload for _, payload in broker.passed)
        first = [builders.decode_unverified(envelope.unbundle(each)[0])[0] for each in bundles]
        assert [type(each).__name__ for each in first] == ["Trust", "Revocation"]
        assert recovery.request_has_schema_version(notice)
        assert schemas.decode_schema_announcement(notice).hub == schemas.newest_schema()


async def test_a_report_is_requested_once(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await publisher.publish_queued_topics()
        broker.sent.clear()
        writer.queue.queue_report_request("n1")
        await publisher.publish_queued_topics()
        writer.queue.publish("n1")
        await publisher.publish_queued_topics()
        assert broker.sent == [f"{ROOT}/nodes/n1/wanted"]
