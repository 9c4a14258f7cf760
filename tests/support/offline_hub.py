"""A hub's state writer without a network: real keys, a real database and a fake clock."""

import asyncio
import functools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from edge import envelope
from edge.documents import Document, Trust
from edge.mqtt import compression
from edge.mqtt.events import MqttMessage, PublishResult
from edge.names import FleetName
from edge.trust.ledger import root_fingerprint as ledger_root_fingerprint
from hub import settings
from hub.intake import adoption
from hub.intake.writer import BatchResponse, StateWriter
from hub.keys import identity
from hub.keys.identity import HubIdentity
from hub.store import connect, records
from hub.store.database import Database
from hub.store.database_thread import DatabaseThread
from hub.store.records import DocumentRow, WriteBatch
from tests.support import builders
from tests.support.builders import DAY, NOW, Device, signed

FLEET = FleetName(builders.FLEET)
CODE = "one-time-code"
HOSTS = ("localhost", "127.0.0.1")


class Clock:
    """A clock that tests advance by hand."""

    def __init__(self, now: float = NOW) -> None:
        self.now = now

    def __call__(self) -> float:
        return self.now


class FakePublisher:
    """A fake broker connection that stores messages and returns ``verdict`` for each."""

    def __init__(self) -> None:
        self.retained: dict[str, bytes] = {}
        self.sent: list[str] = []
        self.passed: list[tuple[str, bytes]] = []
        """Messages published without the retain flag."""
        self.verdict = PublishResult.ACCEPTED

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        assert qos == (0 if "/series/" in topic else 1)
        self.sent.append(topic)
        if not retain:
            self.passed.append((topic, payload))
            return self.verdict
        if self.verdict is PublishResult.ACCEPTED:
            self.retained[topic] = payload
        return self.verdict

    def held(self, topic: str) -> list[Any]:
        """Return the decoded documents retained on a topic."""
        data = self.retained.get(topic, b"")
        found = envelope.unbundle(compression.decompress(data)) if data else ()
        return [builders.decode_unverified(each)[0] for each in found]


def init_hub(folder: Path, **meta: str) -> HubIdentity:
    """Create the files of `edge-hub init`; the adoption code defaults to `CODE`.

    All hubs in one process share a CA, but each has its own key.
    """
    for name, (content, mode) in _prepared(**(meta or {adoption.META_ADOPTION_CODE: CODE})).items():
        (folder / name).write_bytes(content)
        (folder / name).chmod(mode)
    return identity.write_signing_key(folder)


@functools.cache
def _prepared(**meta: str) -> dict[str, tuple[bytes, int]]:
    """Content and mode of each file; a migrated database takes 0.1 s to make."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        identity.create_certificates(folder, HOSTS, NOW)
        store = Database(folder / "hub.db")
        store.commit(WriteBatch(meta=meta))
        store.close()
        return {path.name: (path.read_bytes(), path.stat().st_mode) for path in folder.iterdir()}


@asynccontextmanager
async def open_writer(folder: Path, clock: Clock | None = None) -> AsyncIterator[StateWriter]:
    """Yield a state writer, freshly loaded from the database in ``folder``."""
    async with DatabaseThread(
        connect.open_database(settings.load({}, {"state": folder}))
    ) as database:
        me = identity.load(folder)
        writer = StateWriter(me, database, clock or Clock(), 90 * DAY)
        await writer.open()
        yield writer


def trust_for(me: HubIdentity, version: int = 1, **changes: Any) -> Trust:
    """A trust document that names this hub and carries its CA."""
    site = builders.hub_site(key=me.key.public)
    fields: dict[str, Any] = {"hubs": (site,), "ca": me.ca_pem.decode(), **changes}
    return builders.trusted(version, **fields)


async def post(writer: StateWriter, *envelopes: bytes, code: str = "") -> BatchResponse:
    """Submit documents as one bundle."""
    return await writer.submit(envelope.bundle(envelopes), code)


async def adopt_and_enrol(writer: StateWriter, *devices: Device) -> None:
    """Adopt the hub and enrol the devices with voucher ``v1``."""
    answer = await post(writer, signed(trust_for(writer.identity)), code=CODE)
    assert answer.status == 200, answer
    members = (signed(builders.member(each)) for each in devices)
    answer = await post(writer, signed(builders.voucher()), *members)
    assert answer.status == 200, answer


def report(writer: StateWriter, device: Device, seq: int = 1, **changes: Any) -> None:
    """Deliver a live (not retained) report from a device."""
    data = signed(builders.report(device, seq, **changes))
    topic = f"edge/v1/{FLEET}/nodes/{device.name}/report"
    writer.handle_message(MqttMessage(topic=topic, payload=data, retain=False))


def root_fingerprint() -> str:
    """Return the value for `edge-hub init --root`."""
    return ledger_root_fingerprint(builders.trusted().root)


async def soon(event: asyncio.Event) -> None:
    """Wait up to five seconds for an event."""
    async with asyncio.timeout(5):
        await event.wait()


def row(document: Document, data: bytes) -> DocumentRow:
    """Return a document's database row, without verifying the signature."""
    return records.document_row(document, builders.digest(document), data, NOW)


META = {"fleet": builders.FLEET, "anchor": root_fingerprint()}


def stored(*envelopes: bytes) -> tuple[DocumentRow, ...]:
    """Return the database rows for these envelopes."""
    rows = []
    for data in envelopes:
        document, digest = builders.decode_unverified(data)
        rows.append(records.document_row(document, digest, data, NOW))
    return tuple(rows)
