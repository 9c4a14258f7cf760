"""The single writer of the hub's state: verifies, decides, commits, then publishes.

- Every durable change goes through `_writing`, one at a time. If a commit fails, the
  in-memory state is discarded and reloaded from the database. That takes seconds for a
  large fleet, so further changes are refused for a while.
- A request's documents and the resulting decision are one transaction, so after a power
  cut the hub has both or neither.
- MQTT messages from devices take effect at once and are written within a second;
  devices resend them if lost. Nothing is decided or published from uncommitted state.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Unpack

from msgspec import Struct

from edge import envelope
from edge.api.alerts import Alerts
from edge.api.hub import HubRow, Result
from edge.documents import Assignment, Document, Plan
from edge.errors import ConfigError, StoreError, TrustError, WireError
from edge.events.parts import Parts
from edge.mqtt.events import Message
from edge.trust import Accepted, Refused, hubkeys
from hub.calls.mailboxes import Mailboxes
from hub.intake import (
    adoption,
    certificates,
    decision,
    decision_events,
    restoring,
    submitted,
)
from hub.intake.adoption import Adopted, Offer
from hub.intake.certificates import Office
from hub.intake.decision import Decision, Signed
from hub.intake.decision_events import News
from hub.intake.mqtt import Effects, Hearing
from hub.intake.restoring import Retrieval
from hub.intake.submitted import Taken
from hub.intake.wakeups import Agenda, Changes
from hub.keys import identity
from hub.keys.enrolment import Issued
from hub.keys.identity import Identity
from hub.rollouts import under_way
from hub.store import records, recovery
from hub.store.backlog import Backlog
from hub.store.records import Batch
from hub.store.state import Disk, State, restore
from hub.store.thread import Archive
from hub.telemetry.cost import Traffic
from hub.telemetry.history import History

Clock = Callable[[], float]
REST = 4.0
"""The pause after a failed commit, as a multiple of the time to reload the database."""


class Answer(Struct, frozen=True, kw_only=True):
    """The API's response to a submitted bundle."""

    results: tuple[Result, ...]
    status: int


class Desk:
    """Owns the hub's state, database and keys; the API and all loops go through it."""

    def __init__(
        self,
        hub_keys: Identity,
        database: Archive,
        clock: Clock,
        certificate_for: float,
    ) -> None:
        """``certificate_for`` is the lifetime of device certificates, in seconds."""
        self.identity = hub_keys
        self.archive = database
        self.clock = clock
        self.backlog = Backlog()
        self.agenda = Agenda()
        self.changes = Changes()
        self.alerts = Alerts()
        """The current alerts, as last evaluated by `hub.alerts`."""
        self.hubs: tuple[HubRow, ...] = ()
        """The hubs that share the database, as last seen by `hub.leader_election`."""
        self.calls = Mailboxes()
        self.adopted = asyncio.Event()
        self.replaced = asyncio.Event()
        """Set when this hub must restart with the keys of the lost hub it replaces."""
        self.state = restore(hub_keys.key.public, Disk(meta={}))
        self._issuer = Office(identity=hub_keys, life=certificate_for)
        self._recovery = Retrieval(self.agenda, self.changes, self.tell)
        self.history = History()
        self.traffic = Traffic(since=clock())
        self._handler = Hearing(
            counters=self.backlog.counters, history=self.history, traffic=self.traffic
        )
        self._lock = asyncio.Lock()
        self._is_stale = True
        self._reload_time = 0.0
        self._failed: tuple[float, str] | None = None
        """When the last commit failed, and why."""
        self._meta: dict[str, str] = {}
        self._pending_events: list[News] = []
        """The current decision's events, emitted once it is committed."""

    async def open(self, preloaded: State | None = None) -> None:
        """Load the state from the database, unless a follower ``preloaded`` it."""
        if preloaded is not None:
            self._meta = await self.archive.meta()
            self.state, self._is_stale = preloaded, False
        async with self._writing():
            pass
        for stream in self.state.damaged:
            problem = f"ignoring the stored {stream}: it is damaged"
            self.tell("damaged", stream, problem)
        self._after_trust()

    async def post(
        self, body: bytes, code: str = "", keys: str = "", certificate: str = ""
    ) -> Answer:
        """Process a submitted bundle; raise `StoreError` if it cannot be stored.

        ``code`` is the one-time adoption code, and ``keys`` are those of a lost hub to
        replace. ``certificate`` proves that a device unknown to this hub is enrolled.
        """
        try:
            envelopes = envelope.unbundle(body)
        except WireError as error:
            return self._refuse(Refused(reason="malformed", problem=str(error)))
        async with self._writing():
            if self.state.ledger.trust is None:
                request = Offer(envelopes=envelopes, code=code, now=self.clock())
                return await (
                    self._replace_lost_hub(request, keys)
                    if keys
                    else self._adopt(request)
                )
            return await self._accept_bundle(envelopes, certificate)

    @property
    def code(self) -> str:
        """Return the one-time code for adopting this hub, or "" if there is none."""
        return self._meta.get(adoption.CODE, "")

    @property
    def box(self) -> str:
        """Return this hub's keys sealed to root, or "" once root has signed them."""
        trust = self.state.ledger.trust
        if trust is None or not self.state.is_adopted or hubkeys.is_in(trust.ca):
            return ""
        return hubkeys.seal(identity.keys(self.identity), trust.root)

    @property
    def returns(self) -> Mapping[str, int]:
        """Return how often each device reconnected since the hub started, by name."""
        return self._handler.returns

    def kept(self, key: str) -> str:
        """Return a value from the meta table, or "" if it is absent."""
        return self._meta.get(key, "")

    def hear(self, message: Message) -> None:
        """Handle an MQTT message from a device."""
        effects = self._handler.receive(self.state, message, self.clock())
        self._apply_effects(effects)

    async def hand_in(self, message: Message) -> None:
        """Accept the lost documents that a device returns on the hub's request."""
        async with self._writing():
            now = self.clock()
            sender = restoring.sender(self.state, message)
            envelopes = restoring.unbundled(message.payload)
            if sender is None or not envelopes:
                self.backlog.counters["documents: not-asked"] += 1
                return
            bundle = submitted.take_back(self.state, envelopes, sender.node, now)
            owners = recovery.holdings(bundle.assignments, self.state.holdings)
            self.state.holdings.update(owners)
            batch = replace(_batch(None, (), now, bundle.accepted), holdings=owners)
            await self.archive.commit(batch)
            if bundle.accepted:
                self.state.recovery.extend(sender.device, now)
        self._after_commit((), bundle)
        for refused in bundle.all_refused:
            self.backlog.refuse(refused, now)
        report = self._recovery.came(self.state, sender, envelopes, now)
        if report is not None:
            self.hear(report)

    async def decide(self) -> None:
        """Make a scheduling decision, then sign and store the changes."""
        async with self._writing():
            now = self.clock()
            self._recovery.settle(self.state, now)
            if self.state.recovery.is_asking:
                return
            decided = decision.decide(self.state, now)
            signed = self._sign(decided)
            await self.archive.commit(_batch(decided, signed, now))
        self._after_commit(signed)

    async def beacon(self) -> None:
        """Sign, store and queue a beacon, which proves the published state fresh."""
        if not self.state.is_adopted or self.state.recovery.is_asking:
            return
        async with self._writing():
            now = self.clock()
            document = decision.next_beacon(self.state.ledger, now, self.state.term)
            signed = decision.sign(document, self.identity.key)
            self.state.take_own(signed.document, signed.digest, signed.envelope)
            await self.archive.commit(Batch(documents=(_stored(signed, now),)))
        self.agenda.publish_fleet()

    async def flush(self) -> None:
        """Write the buffered reports and events to the database."""
        async with self._locked():
            batch = self.backlog.take()
            try:
                await self.archive.commit(batch)
            except BaseException:
                self.backlog.put_back(batch.events)
                raise
            self.backlog.written(batch.reports)
        if batch.events:
            self.changes.notify()

    async def keep(self, key: str, change: Callable[[str], str]) -> None:
        """Store ``change(value)`` in the meta table, unless ``change`` raises."""
        async with self._locked():
            value = change(self.kept(key))
            await self.archive.commit(Batch(meta={key: value}))
            self._meta[key] = value
            self.state.viewers.load(self._meta)

    @asynccontextmanager
    async def settled(self) -> AsyncIterator[State]:
        """Yield the state while no write is in progress; keep the block short."""
        async with self._locked():
            yield self.state

    async def roll_back(self) -> None:
        """Discard any in-memory changes that a failed commit left behind."""
        if self._is_stale:
            async with self._locked():
                pass

    def tell(self, kind: str, subject: str, text: str, **parts: Unpack[Parts]) -> None:
        """Emit an event; it is written with the next flush."""
        self.backlog.tell(kind, subject, text, self.clock(), **parts)

    @asynccontextmanager
    async def _locked(self) -> AsyncIterator[None]:
        """Take the write lock, reloading the state if it is stale."""
        async with self._lock:
            if self._is_stale:
                await self._reload()
            yield

    @asynccontextmanager
    async def _writing(self) -> AsyncIterator[None]:
        """Take the lock for a change that updates memory before it is committed."""
        async with self._locked():
            if self._failed:
                at, why = self._failed
                if 0 <= self.clock() - at < REST * self._reload_time:
                    raise StoreError(why)
            try:
                yield
            except BaseException as error:
                self._is_stale, self._pending_events = True, []
                if isinstance(error, StoreError):
                    self._failed = self.clock(), str(error)
                raise

    async def _reload(self) -> None:
        """Rebuild the state from the database and the unwritten reports."""
        started = self.clock()
        stored = await self.archive.read()
        reports = {row.device: row for row in stored.reports} | self.backlog.reports
        before = self.state
        self.state = restore(
            self.identity.key.public,
            Disk(
                meta=stored.meta,
                documents=stored.documents,
                reports=reports.values(),
                holdings=stored.holdings,
                certificates=stored.certificates,
                rollouts=stored.rollouts,
                evidence=stored.evidence,
            ),
        )
        self.state.presence = before.presence
        self.state.broker_since = before.broker_since
        self.state.listens_since = before.listens_since
        self.state.alarms = before.alarms
        self.state.relay = before.relay
        self.state.passing = before.passing
        self.state.recovery = before.recovery
        self.state.beats = before.beats
        self._meta = dict(stored.meta)
        self._is_stale, self._reload_time = False, self.clock() - started
        # Rollout states are only rebuilt by the next decision.
        self.agenda.to_decide.set()

    async def _accept_bundle(
        self, envelopes: Sequence[bytes], certificate: str
    ) -> Answer:
        now = self.clock()
        bearer = certificates.bearer(certificate, self.state) if certificate else None
        bundle = submitted.take(self.state, envelopes, now, bearer)
        results, issued = self._issuer.certify(self.state, bundle, now)
        is_due = bundle.is_moving and not self.state.recovery.is_asking
        decided = decision.decide(self.state, now) if is_due else None
        signed = self._sign(decided) if decided else ()
        batch = _batch(decided, signed, now, bundle.accepted, issued)
        if bundle.is_viewing:
            meta = self.state.viewers.encode_signers(self.state.issued)
            batch = replace(batch, meta=meta)
        await self.archive.commit(batch)
        self._meta.update(batch.meta)
        if bundle.refused:
            self.backlog.refuse(bundle.refused, now)
        self._after_commit(signed, bundle)
        return Answer(results=results, status=submitted.status(bundle.refused))

    async def _adopt(self, request: Offer) -> Answer:
        hub = adoption.Hub(
            key=self.identity.key.public,
            ca=self.identity.ca_pem.decode(),
            meta=self._meta,
        )
        adopted = adoption.adopt(request, hub)
        if isinstance(adopted, Refused):
            return self._refuse(adopted)
        await self.archive.commit(_adoption_batch(adopted, request.now))
        await self._reload()
        self._after_commit((), Taken(verdicts=adopted.chain))
        return _adoption_response(adopted)

    async def _replace_lost_hub(self, request: Offer, text: str) -> Answer:
        """Adopt this hub as a lost hub's replacement; it restarts with those keys."""
        try:
            keys = hubkeys.parse(text)
            hub = adoption.Hub(key=keys.public, ca="", meta=self._meta)
            adopted = adoption.adopt(request, hub)
            if isinstance(adopted, Refused):
                return self._refuse(adopted)
            ca = hubkeys.certificate(adopted.ca)
            identity.check(keys, ca)
        except (TrustError, ConfigError) as error:
            return self._refuse(Refused(reason="not-authorised", problem=str(error)))
        batch = _adoption_batch(adopted, request.now)
        meta = {adoption.KEYS: text, adoption.CA: ca}
        await self.archive.commit(replace(batch, meta={**batch.meta, **meta}))
        self._is_stale = True
        self.replaced.set()
        return _adoption_response(adopted)

    def _sign(self, decided: Decision) -> tuple[Signed, ...]:
        """Sign a decision's documents and apply it to the state."""
        key = self.identity.key
        self._pending_events = [
            *decision_events.scaled(self.state, decided, self.clock())
        ]
        self._pending_events += decision_events.of(self.state, decided)
        evidence = self.state.evidence
        signed = tuple(decision.sign(each, key) for each in decided.documents)
        decision.apply(self.state, decided, signed)
        if evidence != self.state.evidence:
            self.agenda.publish(*under_way.lagging(decided.courses.values()))
        return signed

    def _after_commit(
        self, signed: Sequence[Signed], bundle: Taken | None = None
    ) -> None:
        """Emit the events and queue the work that follow from a commit."""
        accepted = [each.document for each in bundle.accepted] if bundle else []
        self._emit_all(decision_events.accepted(self.state.ledger, accepted))
        self._emit_all(self._pending_events)
        self._pending_events = []
        if bundle:
            self._after_bundle(bundle)
        if signed:
            self._publish_signed([each.document for each in signed])
        if signed or accepted:
            self.changes.notify()

    def _publish_signed(self, documents: Sequence[Document]) -> None:
        nodes = [each.node for each in documents if isinstance(each, Assignment)]
        self.agenda.publish(*nodes)
        for plan in (each for each in documents if isinstance(each, Plan)):
            self.agenda.publish(*(each.name for each in plan.members))
        self._emit_all(decision_events.signed(documents))

    def _emit_all(self, events: Iterable[News]) -> None:
        for event in events:
            self.tell(event.kind, event.subject, event.text, **event.parts)

    def _after_bundle(self, bundle: Taken) -> None:
        """Queue the work that the accepted documents require."""
        self.agenda.publish(*submitted.touched(bundle, self.state))
        if bundle.is_joining:
            self.agenda.to_decide.set()
        if bundle.is_revoking:
            self.agenda.publish_fleet()
        if bundle.is_revoking or bundle.is_viewing:
            self.agenda.to_admit.set()
        if bundle.is_founding:
            self._after_trust()

    def _after_trust(self) -> None:
        if self.state.ledger.trust is not None:
            self.agenda.to_certify.set()
            self.agenda.publish_fleet()
            self.agenda.to_decide.set()
        if self.state.is_adopted:
            self.adopted.set()

    def _apply_effects(self, effects: Effects) -> None:
        if effects.node:
            self.agenda.publish(effects.node)
        if effects.connected:
            self.agenda.publish_to_connected(effects.connected)
        if effects.is_for_all:
            self.agenda.publish_fleet()
        row = self.state.report_row(effects.reported) if effects.reported else None
        if row is not None:
            self.backlog.reports[row.device] = row
        if effects.is_deciding:
            self.agenda.to_decide.set()
        if effects.intruder:
            self.agenda.intruded(effects.intruder)
        self.backlog.events.extend(effects.events)
        self._recovery.look(self.state)
        if effects.is_change:
            self.changes.notify()

    def _refuse(self, refused: Refused) -> Answer:
        self.backlog.refuse(refused, self.clock())
        status = submitted.status(refused)
        return Answer(results=(submitted.result(refused),), status=status)


def _batch(
    decided: Decision | None,
    signed: Iterable[Signed],
    now: float,
    accepted: Iterable[Accepted] = (),
    issued: tuple[Issued, ...] = (),
) -> Batch:
    """Return one transaction with the documents and the resulting decision."""
    rows = tuple(records.stored(each, now) for each in accepted)
    return Batch(
        documents=(*rows, *(_stored(each, now) for each in signed)),
        holdings=decided.plan.holdings if decided else {},
        rollouts=decided.rollouts if decided else {},
        evidence=decided.new_evidence if decided else {},
        certificates=issued,
    )


def _adoption_response(adopted: Adopted) -> Answer:
    results = tuple(submitted.result(each) for each in adopted.chain)
    return Answer(results=results, status=200)


def _adoption_batch(adopted: Adopted, now: float) -> Batch:
    chain = tuple(records.stored(each, now) for each in adopted.chain)
    return Batch(documents=chain, meta=adopted.meta)


def _stored(signed: Signed, now: float) -> records.Stored:
    return records.of(signed.document, signed.digest, signed.envelope, now)
