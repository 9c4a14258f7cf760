from pathlib import Path

import msgspec
import pytest

from edge import envelope
from edge.documents import schemas
from edge.model import Held
from edge.mqtt import compression
from edge.mqtt.events import PublishResult
from hub.broker import site_messages
from hub.broker.publisher import Publisher
from hub.intake.writer import StateWriter
from node.uplink import recovery
from tests.support import builders, offline_hub
from tests.support.builders import Device, signed
from tests.support.offline_hub import FakePublisher

N1, N2 = Device("n1"), Device("n2")
ROOT = "edge/v1/shop"
DESIRED = f"{ROOT}/nodes/n1/desired"
PLAN = f"{ROOT}/nodes/n1/plan"
CURRENT = schemas.encode_capabilities(schemas.newest_schema())
WITHOUT_COMPRESSION = schemas.encode_capabilities(compression.SCHEMA - 1)
OUTDATED = schemas.encode_capabilities(13)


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


@pytest.fixture
def small_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave each of two devices room for an assignment and a small revision, as 20,000 have."""
    monkeypatch.setattr("hub.broker.publisher.RETAINED_DESIRED_BYTES_MAX", 2 * 3000)


async def deploy(writer: StateWriter, publisher: Publisher, version: int, size: int) -> None:
    """Publish a revision that has a variable of ``size`` bytes."""
    workload = builders.workload("web", env={"TEXT": "x" * size})
    revision = builders.deployment(version=version, workloads=(workload,))
    assert (await offline_hub.post(writer, signed(revision))).status == 200
    await publisher.publish_queued_topics()


def take_unretained(broker: FakePublisher) -> list[bytes]:
    """Return and forget the messages that n1 got on its ``desired`` topic without retention."""
    payloads = [payload for topic, payload in broker.passed if topic == DESIRED]
    broker.passed.clear()
    return [compression.decompress(each) for each in payloads]


@pytest.mark.usefixtures("small_broker")
async def test_large_desired_state_is_sent_whole_but_not_retained(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1, schemas=CURRENT)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=10)
        assert kinds(broker, "nodes/n1/desired") == ["Deployment", "Assignment"]
        assert take_unretained(broker) == []
        await deploy(writer, publisher, 2, size=3000)
        assert broker.retained[DESIRED] == b""
        external = FakePublisher()
        complete = Publisher(writer, external, is_builtin=False)
        complete.republish_all()
        await complete.publish_queued_topics()
        assert take_unretained(broker) == [external.retained[DESIRED]]
        broker.sent.clear()
        writer.queue.publish("n1")
        await publisher.publish_queued_topics()
        assert broker.sent == []
        await deploy(writer, publisher, 3, size=3000)
        assert broker.sent.count(DESIRED) == 1


@pytest.mark.usefixtures("small_broker")
async def test_large_desired_state_stays_retained_for_an_outdated_device(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=1)
        offline_hub.report(writer, N1, 2, schemas=OUTDATED)
        await deploy(writer, publisher, 2, size=3000)
        assert kinds(broker, "nodes/n1/desired") == ["Deployment", "Assignment"]
        assert take_unretained(broker) == []


@pytest.mark.usefixtures("small_broker")
async def test_unretained_desired_state_is_resent_until_the_device_has_it(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1, schemas=CURRENT)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=3000)
        missed = take_unretained(broker)
        broker.sent.clear()
        writer.queue.queue_reconnected_device("n1")
        await publisher.publish_queued_topics()
        assert take_unretained(broker) == missed
        assert broker.sent.index(DESIRED) < broker.sent.index(f"{ROOT}/nodes/n1/plan")
        digest = writer.state.ledger.heads["deployment/web"].digest
        held = (Held(stream="deployment/web", version=1, digest=digest),)
        offline_hub.report(writer, N1, 2, schemas=CURRENT, held=held)
        writer.queue.queue_reconnected_device("n1")
        await publisher.publish_queued_topics()
        assert take_unretained(broker) == []
        assert kinds(broker, "nodes/n1/desired") == ["Assignment"]


@pytest.mark.usefixtures("small_broker")
async def test_unretained_desired_state_is_resent_after_a_change_of_keys(folder: Path) -> None:
    """The device may have rejected it, and requests only the retained messages by itself."""

    def report_trust(seq: int) -> None:
        head = writer.state.ledger.heads["trust"]
        held = (Held(stream="trust", version=head.counter[0], digest=head.digest),)
        offline_hub.report(writer, N1, seq, schemas=CURRENT, held=held)

    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        report_trust(1)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=3000)
        rejected = take_unretained(broker)
        report_trust(2)
        await offline_hub.post(writer, signed(offline_hub.trust_for(writer.identity, 2)))
        await publisher.publish_queued_topics()
        assert take_unretained(broker) == []
        report_trust(3)
        await publisher.publish_queued_topics()
        assert take_unretained(broker) == rejected != []


@pytest.mark.usefixtures("small_broker")
async def test_old_desired_state_is_cleared_again_after_a_broker_restart(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1, schemas=CURRENT)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=10)
        saved = dict(broker.retained)
        await deploy(writer, publisher, 2, size=3000)
        broker.retained = saved
        publisher.republish_all()
        await publisher.publish_queued_topics()
        assert broker.retained[DESIRED] == b""


def compressed_topics(broker: FakePublisher) -> set[str]:
    retained = broker.retained.items()
    return {topic for topic, payload in retained if payload.startswith(compression.MARKER)}


@pytest.mark.parametrize("is_builtin", [True, False])
async def test_compresses_only_on_the_builtin_broker_and_for_devices_that_can_read_it(
    folder: Path, is_builtin: bool
) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1, schemas=CURRENT)
        offline_hub.report(writer, N2, schemas=WITHOUT_COMPRESSION)
        broker = FakePublisher()
        await deploy(writer, Publisher(writer, broker, is_builtin=is_builtin), 1, size=10)
        assert compressed_topics(broker) == ({DESIRED, PLAN} if is_builtin else set())
        assert schemas.allows_compression(broker.retained[f"{ROOT}/fleet/reads"]) == is_builtin


async def test_a_downgraded_device_gets_its_messages_again_uncompressed(folder: Path) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1, schemas=CURRENT)
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        await deploy(writer, publisher, 1, size=10)
        unreadable = {topic: broker.retained[topic] for topic in compressed_topics(broker)}
        assert unreadable.keys() == {DESIRED, PLAN}
        offline_hub.report(writer, N1, 2, schemas=WITHOUT_COMPRESSION)
        await publisher.publish_queued_topics()
        for topic, payload in unreadable.items():
            assert broker.retained[topic] == compression.decompress(payload)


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
        assert msgspec.json.decode(notice)["hub"] == schemas.newest_schema()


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
