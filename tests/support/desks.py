"""A hub without a network: real keys, a real database, a clock that stands still."""

import asyncio
import functools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from edge import envelope
from edge.documents import Document, Trust
from edge.mqtt.events import MqttMessage, PublishResult
from edge.names import FleetName
from edge.trust.ledger import root_fingerprint as ledger_root_fingerprint
from hub import settings
from hub.intake import adoption
from hub.intake.writer import BundleResponse, StateWriter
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
    """Time that passes when told to."""

    def __init__(self, now: float = NOW) -> None:
        self.now = now

    def __call__(self) -> float:
        return self.now


class Outlet:
    """A broker that remembers what is retained; ``verdict`` is its answer."""

    def __init__(self) -> None:
        self.retained: dict[str, bytes] = {}
        self.sent: list[str] = []
        self.passed: list[tuple[str, bytes]] = []
        """What was said and not kept."""
        self.verdict = PublishResult.ACCEPTED

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        assert qos == 1
        self.sent.append(topic)
        if not retain:
            self.passed.append((topic, payload))
            return self.verdict
        if self.verdict is PublishResult.ACCEPTED:
            self.retained[topic] = payload
        return self.verdict

    def held(self, topic: str) -> list[Any]:
        """The documents a topic holds, opened."""
        data = self.retained.get(topic, b"")
        found = envelope.unbundle(data) if data else ()
        return [builders.opened(each)[0] for each in found]


def make(folder: Path, **meta: str) -> HubIdentity:
    """What `edge-hub init` makes; the code is `CODE_KEY` unless ``meta`` says else.

    All hubs of one process have the same CA, and each its own key.
    """
    for name, (content, mode) in _prepared(**(meta or {adoption.CODE_KEY: CODE})).items():
        (folder / name).write_bytes(content)
        (folder / name).chmod(mode)
    return identity.finish(folder)


@functools.cache
def _prepared(**meta: str) -> dict[str, tuple[bytes, int]]:
    """Content and mode of each file; a migrated database takes 0.1 s to make."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        identity.prepare(folder, HOSTS, NOW)
        store = Database(folder / "hub.db")
        store.commit(WriteBatch(meta=meta))
        store.close()
        return {path.name: (path.read_bytes(), path.stat().st_mode) for path in folder.iterdir()}


@asynccontextmanager
async def open_desk(folder: Path, clock: Clock | None = None) -> AsyncIterator[StateWriter]:
    """A desk over the database in a folder, read anew."""
    async with DatabaseThread(
        connect.open_database(settings.load({}, {"state": folder}))
    ) as archive:
        me = identity.load(folder)
        desk = StateWriter(me, archive, clock or Clock(), 90 * DAY)
        await desk.open()
        yield desk


def trust_for(me: HubIdentity, version: int = 1, **changes: Any) -> Trust:
    """A trust document that names this hub and carries its CA."""
    site = builders.hub_site(key=me.key.public)
    fields: dict[str, Any] = {"hubs": (site,), "ca": me.ca_pem.decode(), **changes}
    return builders.trusted(version, **fields)


async def post(desk: StateWriter, *envelopes: bytes, code: str = "") -> BundleResponse:
    """Hand documents in, as one bundle."""
    return await desk.submit(envelope.bundle(envelopes), code)


async def founded(desk: StateWriter, *devices: Device) -> None:
    """Adopt the hub and let devices in by voucher ``v1``."""
    answer = await post(desk, signed(trust_for(desk.identity)), code=CODE)
    assert answer.status == 200, answer
    members = (signed(builders.member(each)) for each in devices)
    answer = await post(desk, signed(builders.voucher()), *members)
    assert answer.status == 200, answer


def report(desk: StateWriter, device: Device, seq: int = 1, **changes: Any) -> None:
    """Let a device report, live."""
    data = signed(builders.report(device, seq, **changes))
    topic = f"edge/v1/{FLEET}/nodes/{device.name}/report"
    desk.handle_message(MqttMessage(topic=topic, payload=data, retain=False))


def root_fingerprint() -> str:
    """What `edge-hub init --root` is given."""
    return ledger_root_fingerprint(builders.trusted().root)


async def soon(event: asyncio.Event) -> None:
    """Wait for something that happens at once."""
    async with asyncio.timeout(5):
        await event.wait()


def row(document: Document, data: bytes) -> DocumentRow:
    """A document as the database keeps it, whoever signed it."""
    return records.document_row(document, builders.digest(document), data, NOW)
