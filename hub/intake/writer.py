"""The hub's one writer: judge, decide, commit, and only then believe it is so.

- Everything that changes what counts goes through `_writing`, one at a time. If the
  commit fails, memory is thrown away and read from the database again. That takes a
  large fleet seconds, so the next changes are refused untried for a while.
- The documents of a request and what is decided because of them are one transaction,
  so a hub that loses power finds either both or neither.
- What devices say over MQTT is believed at once and written within a second: a device
  says it again. Nothing is decided or published from a state that is not written.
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
"""Times as long as reading the database took, from a failed change to the next try."""


class Answer(Struct, frozen=True, kw_only=True):
    """What the API says to a bundle."""

    results: tuple[Result, ...]
    status: int


class Desk:
    """State, database and keys in one place; the API and the loops come here."""

    def __init__(
        self, me: Identity, archive: Archive, clock: Clock, certificate_for: float
    ) -> None:
        """``certificate_for`` is the life of a device's certificate in seconds."""
        self.identity = me
        self.archive = archive
        self.clock = clock
        self.backlog = Backlog()
        self.agenda = Agenda()
        self.changes = Changes()
        self.alerts = Alerts()
        """What is wrong now, as `hub.alerts` found it last."""
        self.hubs: tuple[HubRow, ...] = ()
        """Those that share a database, as `hub.leadership` found them last."""
        self.calls = Mailboxes()
        self.adopted = asyncio.Event()
        self.replaced = asyncio.Event()
        """Set when this hub has to start anew, as the one that its fleet had lost."""
        self.state = restore(me.key.public, Disk(meta={}))
        self._office = Office(identity=me, life=certificate_for)
        self._retrieval = Retrieval(self.agenda, self.changes, self.tell)
        self.history = History()
        self.traffic = Traffic(since=clock())
        self._hearing = Hearing(
            counters=self.backlog.counters, history=self.history, traffic=self.traffic
        )
        self._lock = asyncio.Lock()
        self._is_stale = True
        self._read_for = 0.0
        self._failed: tuple[float, str] | None = None
        """When the last change could not be written, and why."""
        self._meta: dict[str, str] = {}
        self._news: list[News] = []
        """What the decision that is being written changes; told when it is written."""

    async def open(self, known: State | None = None) -> None:
        """Read the database, unless all of it is ``known``: a follower read along."""
        if known is not None:
            self._meta = await self.archive.meta()
            self.state, self._is_stale = known, False
        async with self._writing():
            pass
        for stream in self.state.damaged:
            problem = f"cannot believe the stored {stream}: it is damaged; passed over"
            self.tell("damaged", stream, problem)
        self._after_trust()

    async def post(
        self, body: bytes, code: str = "", keys: str = "", certificate: str = ""
    ) -> Answer:
        """Take in a bundle; raise `StoreError` if nothing of it could be stored.

        ``code`` adopts this hub; ``keys`` are a lost hub's, which it then becomes.
        ``certificate`` says that a device which this hub does not know is a member.
        """
        try:
            envelopes = envelope.unbundle(body)
        except WireError as error:
            return self._answer(Refused(reason="malformed", problem=str(error)))
        async with self._writing():
            if self.state.ledger.trust is None:
                offer = Offer(envelopes=envelopes, code=code, now=self.clock())
                return await (self._become(offer, keys) if keys else self._adopt(offer))
            return await self._take(envelopes, certificate)

    @property
    def code(self) -> str:
        """Return the one-time code that adopts this hub, "" for none."""
        return self._meta.get(adoption.CODE, "")

    @property
    def box(self) -> str:
        """Return this hub's keys, sealed to root, until root has signed them."""
        trust = self.state.ledger.trust
        if trust is None or not self.state.is_adopted or hubkeys.is_in(trust.ca):
            return ""
        return hubkeys.seal(identity.keys(self.identity), trust.root)

    @property
    def returns(self) -> Mapping[str, int]:
        """Return how often each device came back since the hub started, by name."""
        return self._hearing.returns

    def kept(self, key: str) -> str:
        """Return one of the hub's own few values, "" for none."""
        return self._meta.get(key, "")

    def hear(self, message: Message) -> None:
        """Take in what a device says over MQTT."""
        effects = self._hearing.receive(self.state, message, self.clock())
        self._follow(effects)

    async def hand_in(self, message: Message) -> None:
        """Take in what a device was asked for after this hub lost it."""
        async with self._writing():
            now = self.clock()
            sender = restoring.sender(self.state, message)
            found = restoring.unbundled(message.payload)
            if sender is None or not found:
                self.backlog.counters["documents: not-asked"] += 1
                return
            taken = submitted.take_back(self.state, found, sender.node, now)
            named = recovery.holdings(taken.assignments, self.state.holdings)
            self.state.holdings.update(named)
            batch = replace(_batch(None, (), now, taken.accepted), holdings=named)
            await self.archive.commit(batch)
            if taken.accepted:
                self.state.recovery.extend(sender.device, now)
        self._announce((), taken)
        for refused in taken.all_refused:
            self.backlog.refuse(refused, now)
        report = self._retrieval.came(self.state, sender, found, now)
        if report is not None:
            self.hear(report)

    async def decide(self) -> None:
        """Look at the whole fleet, and sign and store what should change."""
        async with self._writing():
            now = self.clock()
            self._retrieval.settle(self.state, now)
            if self.state.recovery.is_asking:
                return
            made = decision.decide(self.state, now)
            signed = self._sign(made)
            await self.archive.commit(_batch(made, signed, now))
        self._announce(signed)

    async def beacon(self) -> None:
        """Say that what was published is fresh."""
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
        """Write down what devices said, and what was told, since the last time."""
        async with self._turn():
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
        """Write down what ``change`` makes of a value, unless it raises."""
        async with self._turn():
            value = change(self.kept(key))
            await self.archive.commit(Batch(meta={key: value}))
            self._meta[key] = value
            self.state.viewers.load(self._meta)

    @asynccontextmanager
    async def settled(self) -> AsyncIterator[State]:
        """Give the state at a moment when all of it is written; keep it short."""
        async with self._turn():
            yield self.state

    async def roll_back(self) -> None:
        """Drop from memory what a failed commit left there, if there was one."""
        if self._is_stale:
            async with self._turn():
                pass

    def tell(self, kind: str, subject: str, text: str, **parts: Unpack[Parts]) -> None:
        """Remember an event; it is written with the next flush."""
        self.backlog.tell(kind, subject, text, self.clock(), **parts)

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        """Wait until nobody writes, with a memory that is what the database says."""
        async with self._lock:
            if self._is_stale:
                await self._read()
            yield

    @asynccontextmanager
    async def _writing(self) -> AsyncIterator[None]:
        """Take a turn that changes memory before it is written."""
        async with self._turn():
            if self._failed:
                at, why = self._failed
                if 0 <= self.clock() - at < REST * self._read_for:
                    raise StoreError(why)
            try:
                yield
            except BaseException as error:
                self._is_stale, self._news = True, []
                if isinstance(error, StoreError):
                    self._failed = self.clock(), str(error)
                raise

    async def _read(self) -> None:
        """Make memory anew from the database, and what is not written yet."""
        began = self.clock()
        disk = await self.archive.read()
        reports = {row.device: row for row in disk.reports} | self.backlog.reports
        before = self.state
        self.state = restore(
            self.identity.key.public,
            Disk(
                meta=disk.meta,
                documents=disk.documents,
                reports=reports.values(),
                holdings=disk.holdings,
                certificates=disk.certificates,
                rollouts=disk.rollouts,
                evidence=disk.evidence,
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
        self._meta = dict(disk.meta)
        self._is_stale, self._read_for = False, self.clock() - began
        # Rollouts are not in memory before they are looked at again.
        self.agenda.to_decide.set()

    async def _take(self, envelopes: Sequence[bytes], certificate: str) -> Answer:
        now = self.clock()
        bearer = certificates.bearer(certificate, self.state) if certificate else None
        taken = submitted.take(self.state, envelopes, now, bearer)
        results, issued = self._office.certify(self.state, taken, now)
        is_due = taken.is_moving and not self.state.recovery.is_asking
        made = decision.decide(self.state, now) if is_due else None
        signed = self._sign(made) if made else ()
        batch = _batch(made, signed, now, taken.accepted, issued)
        if taken.is_viewing:
            meta = self.state.viewers.encode_signers(self.state.issued)
            batch = replace(batch, meta=meta)
        await self.archive.commit(batch)
        self._meta.update(batch.meta)
        if taken.refused:
            self.backlog.refuse(taken.refused, now)
        self._announce(signed, taken)
        return Answer(results=results, status=submitted.status(taken.refused))

    async def _adopt(self, offer: Offer) -> Answer:
        hub = adoption.Hub(
            key=self.identity.key.public,
            ca=self.identity.ca_pem.decode(),
            meta=self._meta,
        )
        adopted = adoption.adopt(offer, hub)
        if isinstance(adopted, Refused):
            return self._answer(adopted)
        await self.archive.commit(_founding(adopted, offer.now))
        await self._read()
        self._announce((), Taken(verdicts=adopted.chain))
        return _welcome(adopted)

    async def _become(self, offer: Offer, text: str) -> Answer:
        """Be adopted as a hub that was lost; the next start has its keys."""
        try:
            keys = hubkeys.parse(text)
            hub = adoption.Hub(key=keys.public, ca="", meta=self._meta)
            adopted = adoption.adopt(offer, hub)
            if isinstance(adopted, Refused):
                return self._answer(adopted)
            ca = hubkeys.certificate(adopted.ca)
            identity.check(keys, ca)
        except (TrustError, ConfigError) as error:
            return self._answer(Refused(reason="not-authorised", problem=str(error)))
        found = _founding(adopted, offer.now)
        told = {adoption.KEYS: text, adoption.CA: ca}
        await self.archive.commit(replace(found, meta={**found.meta, **told}))
        self._is_stale = True
        self.replaced.set()
        return _welcome(adopted)

    def _sign(self, made: Decision) -> tuple[Signed, ...]:
        """Sign what was decided, and believe it."""
        key = self.identity.key
        self._news = [*decision_events.scaled(self.state, made, self.clock())]
        self._news += decision_events.of(self.state, made)
        evidence = self.state.evidence
        signed = tuple(decision.sign(each, key) for each in made.documents)
        decision.apply(self.state, made, signed)
        if evidence != self.state.evidence:
            self.agenda.publish(*under_way.lagging(made.courses.values()))
        return signed

    def _announce(self, signed: Sequence[Signed], taken: Taken | None = None) -> None:
        """Set going what follows from a commit."""
        documents_taken = [each.document for each in taken.accepted] if taken else []
        self._tell(decision_events.accepted(self.state.ledger, documents_taken))
        self._tell(self._news)
        self._news = []
        if taken:
            self._after(taken)
        if signed:
            self._announce_own([each.document for each in signed])
        if signed or documents_taken:
            self.changes.notify()

    def _announce_own(self, own: Sequence[Document]) -> None:
        nodes = [each.node for each in own if isinstance(each, Assignment)]
        self.agenda.publish(*nodes)
        for plan in (each for each in own if isinstance(each, Plan)):
            self.agenda.publish(*(each.name for each in plan.members))
        self._tell(decision_events.signed(own))

    def _tell(self, news: Iterable[News]) -> None:
        for each in news:
            self.tell(each.kind, each.subject, each.text, **each.parts)

    def _after(self, taken: Taken) -> None:
        """Look again at what accepted documents touch."""
        self.agenda.publish(*submitted.touched(taken, self.state))
        if taken.is_joining:
            self.agenda.to_decide.set()
        if taken.is_revoking:
            self.agenda.publish_fleet()
        if taken.is_revoking or taken.is_viewing:
            self.agenda.to_admit.set()
        if taken.is_founding:
            self._after_trust()

    def _after_trust(self) -> None:
        if self.state.ledger.trust is not None:
            self.agenda.to_certify.set()
            self.agenda.publish_fleet()
            self.agenda.to_decide.set()
        if self.state.is_adopted:
            self.adopted.set()

    def _follow(self, effects: Effects) -> None:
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
        self._retrieval.look(self.state)
        if effects.is_change:
            self.changes.notify()

    def _answer(self, refused: Refused) -> Answer:
        self.backlog.refuse(refused, self.clock())
        status = submitted.status(refused)
        return Answer(results=(submitted.result(refused),), status=status)


def _batch(
    made: Decision | None,
    signed: Iterable[Signed],
    now: float,
    accepted: Iterable[Accepted] = (),
    issued: tuple[Issued, ...] = (),
) -> Batch:
    """Return one transaction for documents and what was decided because of them."""
    taken = tuple(records.stored(each, now) for each in accepted)
    return Batch(
        documents=(*taken, *(_stored(each, now) for each in signed)),
        holdings=made.plan.holdings if made else {},
        rollouts=made.rollouts if made else {},
        evidence=made.new_evidence if made else {},
        certificates=issued,
    )


def _welcome(adopted: Adopted) -> Answer:
    results = tuple(submitted.result(each) for each in adopted.chain)
    return Answer(results=results, status=200)


def _founding(adopted: Adopted, now: float) -> Batch:
    chain = tuple(records.stored(each, now) for each in adopted.chain)
    return Batch(documents=chain, meta=adopted.meta)


def _stored(signed: Signed, now: float) -> records.Stored:
    return records.of(signed.document, signed.digest, signed.envelope, now)
