import shutil
from pathlib import Path
from typing import Any

import pytest

from edge import documents, envelope
from edge.documents import Document
from edge.model import Held
from edge.mqtt import compression
from edge.mqtt.events import MqttMessage
from hub.broker.publisher import Publisher
from hub.intake.writer import StateWriter
from hub.store.recovery import RECOVERY_SETTLE_SECONDS, REQUEST_TIMEOUT
from tests.support import builders, offline_hub
from tests.support.builders import FLEET, NOW, Device, place, signed
from tests.support.offline_hub import Clock, FakePublisher

N1, N2 = Device("n1"), Device("n2")
WEB = builders.deployment(workloads=(builders.workload(failover="available"),))
WANTED = f"edge/v1/{FLEET}/nodes/n1/wanted"


def held(document: Document) -> Held:
    """Return the entry with which a report lists a document."""
    return Held(
        stream=document.stream, version=document.counter[-1], digest=builders.digest(document)
    )


def sign_as_hub(writer: StateWriter, document: Document) -> bytes:
    return documents.sign(document, writer.identity.key)


async def return_documents(writer: StateWriter, device: Device, *envelopes: bytes) -> None:
    """Send a device's documents to the hub as one bundle."""
    topic = f"edge/v1/{FLEET}/nodes/{device.name}/documents"
    payload = envelope.bundle(envelopes)
    await writer.accept_returned_documents(MqttMessage(topic=topic, payload=payload, retain=False))


def recovery_events(writer: StateWriter) -> list[str]:
    """Return the kinds of the buffered recovery events."""
    kinds = {"paused", "resumed", "lost", "doubted"}
    return [each.kind for each in writer.backlog.events if each.kind in kinds]


@pytest.fixture
async def folder(tmp_path: Path) -> Path:
    """A hub restored from a backup in which n1 and n2 are enrolled and nothing is deployed."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2)
        offline_hub.report(writer, N1)
        offline_hub.report(writer, N2)
        await writer.run_scheduler()
        await writer.flush()
    return tmp_path


@pytest.fixture
async def lost(folder: Path, tmp_path_factory: Any) -> tuple[bytes, ...]:
    """The documents signed after the backup: a deployment and an assignment."""
    later = tmp_path_factory.mktemp("later")
    shutil.copytree(folder, later, dirs_exist_ok=True)
    async with offline_hub.open_writer(later) as writer:
        replicas = (place("web/web.1", term=3),)
        given = builders.assignment(N1, seq=9, replicas=replicas)
        return (signed(WEB), sign_as_hub(writer, given))


def listed(lost: tuple[bytes, ...]) -> tuple[Held, ...]:
    """Return the report entries for the lost documents."""
    return tuple(held(builders.decode_unverified(each)[0]) for each in lost)


async def test_hub_with_lost_documents_signs_nothing(folder: Path, lost: tuple[bytes, ...]) -> None:
    """It would reschedule running replicas and reuse sequence numbers."""
    async with offline_hub.open_writer(folder) as writer:
        offline_hub.report(writer, N1, 2, held=listed(lost))
        await offline_hub.post(writer, signed(builders.deployment("other")))
        await writer.run_scheduler()
        await writer.sign_freshness_timestamp()
        assert writer.state.assignments == {}
        assert writer.state.cache.get("beacon") is None
        assert recovery_events(writer) == ["paused"]


async def test_requests_lost_documents_and_clears_the_request_afterwards(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    async with offline_hub.open_writer(folder) as writer:
        broker = FakePublisher()
        publisher = Publisher(writer, broker)
        offline_hub.report(writer, N1, 2, held=listed(lost))
        await publisher.publish_queued_topics()
        request = f'{{"streams":["deployment/web","assignment/{N1.id}"]}}'
        assert broker.retained[WANTED] == request.encode()
        await return_documents(writer, N1, *lost)
        await publisher.publish_queued_topics()
        assert broker.retained[WANTED] == b""


async def test_resumes_with_the_recovered_assignments_and_terms(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    clock = Clock()
    async with offline_hub.open_writer(folder, clock) as writer:
        offline_hub.report(writer, N1, 2, held=listed(lost))
        await return_documents(writer, N1, *lost)
        await writer.run_scheduler()
        assert recovery_events(writer) == ["paused"]  # n2 may hold more
        clock.now = NOW + RECOVERY_SETTLE_SECONDS
        await writer.run_scheduler()
        assert recovery_events(writer) == ["paused", "resumed"]
        assert writer.state.assignments[N1.id].seq == 9
        assert writer.state.slot_owners["web/web.1"].term == 3
    async with offline_hub.open_writer(folder) as again:
        await again.run_scheduler()
        assert again.state.slot_owners["web/web.1"].node == "n1"
        assert again.state.ledger.deployments["web"] == WEB
        assert N2.id not in again.state.assignments


async def test_invalid_document_does_not_block_the_others(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    clock = Clock()
    async with offline_hub.open_writer(folder, clock) as writer:
        forged = signed(builders.deployment("x", 4), builders.STRANGER)
        both = (*lost, forged)
        offline_hub.report(writer, N1, 2, held=listed(both))
        await return_documents(writer, N1, forged, b"{}", *lost)
        clock.now = NOW + RECOVERY_SETTLE_SECONDS
        await writer.run_scheduler()
        assert recovery_events(writer) == ["paused", "resumed"]
        assert writer.backlog.counters["deployment: not-authorised"] == 1
        offline_hub.report(writer, N1, 3, held=listed(both))
        assert recovery_events(writer) == ["paused", "resumed"]


async def test_ignores_documents_that_were_not_requested(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    async with offline_hub.open_writer(folder) as writer:
        await return_documents(writer, N1, *lost)
        assert writer.state.ledger.deployments == {}
        offline_hub.report(writer, N1, 2, held=listed(lost))
        await return_documents(writer, N2, *lost)
        assert writer.state.ledger.deployments == {}
        assert writer.backlog.counters["documents: not-asked"] == 2


async def test_ignores_a_report_among_recovered_documents(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    async with offline_hub.open_writer(folder) as writer:
        offline_hub.report(writer, N1, 2, held=listed(lost))
        await return_documents(writer, N1, signed(builders.report(N2, 9, address="10.9.9.9")))
        assert writer.state.reports[N2.id].report.address == ""
        assert writer.state.recovery.is_recovering


async def test_pause_ends_after_the_request_timeout(folder: Path, lost: tuple[bytes, ...]) -> None:
    clock = Clock()
    async with offline_hub.open_writer(folder, clock) as writer:
        offline_hub.report(writer, N1, 2, held=listed(lost))
        clock.now = NOW + REQUEST_TIMEOUT
        await offline_hub.post(writer, signed(builders.deployment("other")))
        await writer.run_scheduler()
        assert recovery_events(writer) == ["paused", "lost", "doubted", "resumed"]
        assert any(each.replicas for each in writer.state.assignments.values())


async def test_requests_survive_a_reload_of_the_state(
    folder: Path, lost: tuple[bytes, ...]
) -> None:
    async with offline_hub.open_writer(folder) as writer:
        offline_hub.report(writer, N1, 2, held=listed(lost))
        writer._is_stale = True  # noqa: SLF001 - as after a commit that failed
        async with writer.committed_state() as state:
            assert state.recovery.requested_document_names(N1.id)


N3 = Device("n3")


async def test_unknown_device_is_asked_for_its_identity(folder: Path) -> None:
    """It enrolled after the backup; its report is held back until then."""
    async with offline_hub.open_writer(folder) as writer:
        broker = FakePublisher()
        member = builders.member(N3)
        known = (held(builders.voucher()), held(member))
        report = compression.compress(signed(builders.report(N3, held=known)))
        topic = f"edge/v1/{FLEET}/nodes/n3/report"
        writer.handle_message(MqttMessage(topic=topic, payload=report, retain=False))
        assert recovery_events(writer) == ["paused"]
        await Publisher(writer, broker).publish_queued_topics()
        request = f'{{"streams":["voucher/v1","member/{N3.id}"]}}'
        assert broker.retained[WANTED.replace("n1", "n3")] == request.encode()
        await return_documents(writer, N3, signed(builders.voucher()), signed(member))
        assert writer.state.recovery.requests == {}
        assert writer.state.reports[N3.id].report.node == "n3"


async def test_unverified_device_pauses_the_hub_only_briefly(folder: Path) -> None:
    clock = Clock()
    async with offline_hub.open_writer(folder, clock) as writer:
        offline_hub.report(writer, N3, held=(held(builders.member(N3)),))
        await return_documents(writer, N3, signed(builders.deployment("x"), builders.STRANGER))
        clock.now = NOW + RECOVERY_SETTLE_SECONDS
        await writer.run_scheduler()
        assert recovery_events(writer) == ["paused", "doubted", "resumed"]
        offline_hub.report(writer, N3, 2, held=(held(builders.member(N3)),))
        assert not writer.state.recovery.is_recovering
        n4 = Device("n4")
        offline_hub.report(writer, n4, held=(held(builders.member(n4)),))
        clock.now += REQUEST_TIMEOUT
        await writer.run_scheduler()
        assert recovery_events(writer)[3:] == ["paused", "doubted", "resumed"]
