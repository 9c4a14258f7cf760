"""A simulated hub: the real state writer and publisher, without a database.

State that the database would restore after a restart stays in memory. `restart` clears the rest:
which devices are online, and which MQTT messages the broker is known to retain.
"""

import asyncio
import functools
import math
from collections.abc import Callable, Coroutine
from typing import Any, Unpack, cast

from edge import envelope, topics
from edge.api.bundles import SiteExport
from edge.documents import Document
from edge.events.details import EventFields
from edge.mqtt.events import MqttMessage, PublishResult
from edge.names import FleetName
from edge.tools.sim import fleet
from edge.tools.sim.async_loop import SimAsyncLoop
from edge.tools.sim.broker import MqttSession, SimBroker
from edge.tools.sim.device.disk import FAKE_PATH
from edge.tools.sim.event_loop import SimEventLoop, SimTrace, TraceEntry
from edge.tools.sim.network import HUB
from edge.trust import Ledger
from edge.util.async_events import wait_for_event
from hub.api import bundle_rows
from hub.blobs.store import BlobStore
from hub.broker.publisher import Publisher
from hub.fleet import devices
from hub.intake.adoption import AttachHubRequest
from hub.intake.bundles import DocumentBatchResult
from hub.intake.mqtt import MessageHandler
from hub.intake.writer import DEFAULT_SENDER, BatchResponse, StateWriter
from hub.keys import authority
from hub.keys.identity import HubIdentity
from hub.store.database_thread import DatabaseThread
from hub.store.records import WriteBatch
from hub.store.state import DatabaseSnapshot, HubState, load_state

SCHEDULING_SECONDS = 0.05
"""The time that a scheduling decision takes. Reports that arrive meanwhile are batched."""


class _MetadataOnlyDatabase:
    write_error = ""

    def __init__(self) -> None:
        self.meta: dict[str, str] = {}

    async def commit(self, batch: WriteBatch) -> None:
        self.meta.update(batch.meta)

    async def events(self, *_: object) -> tuple[()]:
        return ()


class _FullBlobStore(BlobStore, frozen=True):
    def has_image(self, *_: object, **__: object) -> bool:
        return True


class SimStateWriter(StateWriter):
    """Starts with no documents, knowing only the fingerprint of the fleet's root key."""

    def __init__(self, clock: Callable[[], float], log: Callable[[str, str], None]) -> None:
        self._stored = _MetadataOnlyDatabase()
        super().__init__(
            _identity(), cast("DatabaseThread", self._stored), clock, fleet.SECONDS_PER_YEAR
        )
        ledger = Ledger(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), counts_uses=True)
        self.state = HubState(hub=self.identity.key.public, ledger=ledger)
        self.on_accepted: Callable[[Document], None] = lambda _: None
        self.blobs = _FullBlobStore(str(FAKE_PATH))
        self._is_stale = False
        self._log = log

    def restart(self) -> None:
        loaded = load_state(self.state.hub, DatabaseSnapshot(meta=self._stored.meta))
        self.state.finished_runs = loaded.finished_runs
        self.state.presence.clear()
        self.state.subscribed_since = math.inf
        self._handler = MessageHandler(counters=self.backlog.counters)

    def emit_event(self, kind: str, subject: str, text: str, **_: Unpack[EventFields]) -> None:
        if kind == "rollout":
            self._log(kind, f"{subject} {text}")

    async def _adopt(self, request: AttachHubRequest) -> BatchResponse:
        return await self._accept_bundle(request.envelopes, DEFAULT_SENDER)

    def _after_bundle(self, bundle: DocumentBatchResult) -> None:
        super()._after_bundle(bundle)
        for accepted in bundle.accepted_documents:
            self.on_accepted(accepted.document)


class SimHub:
    """A simulated hub and its connection to the broker."""

    def __init__(self, *, kernel: SimEventLoop, broker: SimBroker, trace: SimTrace) -> None:
        self.kernel = kernel
        self.broker = broker
        self.trace = trace
        self.writer = SimStateWriter(lambda: self.now, self._log)
        self.state = self.writer.state
        self._publisher = Publisher(self.writer, self)
        name = FleetName(fleet.FLEET_NAME)
        self.session = MqttSession(
            client=HUB,
            topics=(*topics.for_hub(name), topics.telemetry(name)),
            receive=self._receive,
            on_connection=self._on_connection,
        )
        broker.join(self.session)
        loop = SimAsyncLoop(kernel)
        loop.spawn(self._publisher.run)
        loop.spawn(self._run_scheduler)

    @property
    def now(self) -> float:
        """Return the hub's wall clock."""
        return fleet.SIM_START_TIME + self.kernel.now

    @property
    def changes(self) -> object:
        """Return a value that changes whenever the hub wakes its long-polling requests."""
        return self.writer.changes.next_change_event()

    def submit(self, *envelopes: bytes) -> str:
        """Submit an operator's documents; return why they were rejected, or ""."""
        response = _complete(self.writer.submit(envelope.bundle(envelopes)))
        return next((each.problem for each in response.results if each.problem), "")

    def export_site(self, site: str) -> SiteExport:
        """Sign a site's assignments ahead, and return the content of its offline bundle."""
        state = self.state
        statuses = devices.device_statuses(state.ledger, state.device_liveness_data, self.now)
        members = [each for each in statuses.values() if each.site == site]
        _complete(self.writer.sign_ahead(frozenset(e.device for e in members), lambda _: ""))
        return bundle_rows.site_export(state, members, excluded={})

    def restart(self) -> None:
        """Clear the state that a real hub keeps only in memory."""
        self.writer.restart()
        self.broker.reconnect(self.session)

    def schedule_and_publish(self) -> None:
        _complete(self.writer.run_scheduler())

    async def publish(
        self, topic: str, payload: bytes, *, qos: int = 1, retain: bool = False
    ) -> PublishResult:
        """Implement `MessageSink`."""
        del qos
        is_sent = self.broker.publish(self.session, topic, payload, retain=retain)
        return PublishResult.ACCEPTED if is_sent else PublishResult.OFFLINE

    async def _run_scheduler(self) -> None:
        due = self.writer.queue.decision_due
        while True:
            await wait_for_event(due, self.writer.next_scheduling_delay())
            await asyncio.sleep(SCHEDULING_SECONDS)
            due.clear()
            await self.writer.run_scheduler()

    def _log(self, kind: str, text: str) -> None:
        self.trace.add(TraceEntry(at=self.kernel.now, kind=kind, node=HUB, text=text))

    def _on_connection(self, is_up: bool) -> None:
        self._log("hub", "connected to the broker" if is_up else "lost the broker")
        self.state.broker_problem = "" if is_up else "the hub is not connected to the broker"
        self.writer.queue.decision_due.set()
        if is_up:
            if math.isinf(self.state.subscribed_since):
                self.state.subscribed_since = self.now
            self._publisher.republish_all()

    def _receive(self, topic: str, payload: bytes, is_retained: bool) -> None:
        message = MqttMessage(topic=topic, payload=payload, retain=is_retained)
        if topic.endswith("/documents"):
            _complete(self.writer.accept_returned_documents(message))
        else:
            self.writer.handle_message(message)


def _complete[ResultT](call: Coroutine[Any, Any, ResultT]) -> ResultT:
    """Run a method of the writer, which never waits without a database."""
    try:
        call.send(None)
    except StopIteration as ended:
        return cast("ResultT", ended.value)
    raise AssertionError(call)


@functools.cache
def _identity() -> HubIdentity:
    key = authority.generate_key()
    certificate = authority.create_ca_certificate(key, "hub", fleet.SIM_START_TIME)
    return HubIdentity(
        folder=FAKE_PATH,
        key=fleet.signing_key("hub"),
        ca=authority.load_ca(certificate, key),
        ca_pem=certificate,
        server_key=b"",
        server=b"",
    )
