"""Thousands of devices in one thread, which cost a hub what real ones do.

Each has its own keys, enrols over HTTPS and holds its own TLS connection. It signs
reports that name its neighbours, and tells figures at the pace of `lan`. Unlike a
puppet it checks no signature, and what it is assigned is healthy in its next report.
"""

import asyncio
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import lru_cache
from itertools import repeat
from random import Random
from urllib.parse import urlsplit

import msgspec

from edge import documents, envelope, tls, topics
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.documents import Assignment, Document, Member, Plan, Report, Trust, Voucher, schemas
from edge.errors import Unreachable
from edge.model import Held, Neighbour, ReplicaStatus
from edge.mqtt.connection import LastWill, MqttSettings
from edge.names import FleetName, NodeName
from edge.sealing import OpeningKey, SigningKey
from edge.telemetry import messages
from edge.trust.device_rules import device_id
from node.uplink.https import HubApi
from tests.bench import hub
from tests.bench.hub import PACE
from tests.bench.measure import BenchFailed
from tests.bench.scale_line import Line
from tests.support import builders as a
from tests.support.puppets import Stage

REPORT_AFTER = 0.05
"""Seconds in which news are gathered for one report."""
TRIES = 5
ENROLMENTS, HANDSHAKES = 20, 64  # at once
HOUR = 3600.0
ANYBODY = tls.unverified_context()
READS = schemas.encode_capabilities(schemas.newest_schema())
RNG = Random(1)


class Device:
    """One of them; ``tally`` counts for all: reports, and who runs which version."""

    def __init__(self, name: str, trust: Trust, tally: Counter[str]) -> None:
        self._fleet, self._name = FleetName(trust.fleet), NodeName(name)
        self._trust, self._tally = trust, tally
        self._key = SigningKey(a.seed(f"sign {name}"))
        self._id = device_id(self._key.public)
        self._facts = a.facts(serial=name)
        self._held: dict[str, Held] = {}
        self._replicas: tuple[ReplicaStatus, ...] = ()
        self.neighbours: tuple[Neighbour, ...] = ()
        self._seq = 0
        self._is_due = False

    def enrol(self, voucher: Voucher, join: SigningKey) -> MqttSettings:
        """Become a member of a fleet that it trusts already; return how to connect."""
        key = SigningKey(a.seed(f"tls {self._name}"))
        seal = OpeningKey(a.seed(f"seal {self._name}")).public
        keys = documents.DeviceKeys(
            sign=self._key.public, seal=seal, mesh=seal, wireguard=seal, tls=key.public
        )
        member = Member(
            fleet=self._fleet,
            device=self._id,
            name=self._name,
            version=1,
            voucher=voucher.id,
            keys=keys,
        )
        data = _signed(member, join, self._key)
        self._take(data)
        certificate = _certified(self._trust.hubs[0].url, data)
        broker = urlsplit(self._trust.hubs[0].broker)
        status = topics.status(self._fleet, self._name)
        return MqttSettings(
            host=broker.hostname or "",
            port=broker.port or 0,
            client_id=self._name,
            tls=tls.device_context(self._trust.ca.encode(), certificate, key.seed),
            will=LastWill(topic=status, payload=b'{"state":"offline"}'),
            keepalive=PACE.keepalive,
        )

    async def run(self, settings: MqttSettings, turns: asyncio.Semaphore) -> None:
        """Play until cancelled."""
        self._line = Line(settings, self._tally, self._greet, self._hear)
        self._later = asyncio.get_running_loop().call_later
        self._later(RNG.uniform(0, PACE.telemetry_every), self._measure)
        self._later(RNG.uniform(0, PACE.report_every), self._report_anyway)
        await self._line.run(RNG, turns)

    def _greet(self) -> None:
        self._line.subscribe(topics.for_node(self._fleet, self._name))
        status = topics.status(self._fleet, self._name)
        self._line.publish(status, b'{"state":"online"}', retain=True)
        self._report()

    def _hear(self, topic: str, payload: bytes) -> None:
        leaf = topic.rpartition("/")[2]
        is_news = leaf in {"reads", "wanted"}  # as `node.uplink.hub_connection` has it
        if payload and not is_news and leaf != "soon":
            is_news = sum(map(self._take, envelope.unbundle(payload))) > 0
        if is_news and not self._is_due:
            self._is_due = True
            self._later(REPORT_AFTER, self._report)

    def _take(self, data: bytes) -> bool:
        """Hold a document; return whether that is worth a report."""
        document, held = _opened(data)
        before = self._held.get(held.stream)
        is_anothers = isinstance(document, Member) and document.device != self._id
        if is_anothers or (before and before.version >= held.version):
            return False
        self._held[held.stream] = held
        if isinstance(document, Assignment):
            self._replicas = _running(document)
            self._tally.update({f"version {e.version}" for e in document.replicas})
        if isinstance(document, Plan):
            self.neighbours = tuple(
                Neighbour(device=e.device, name=e.name, state="alive", has_hub=True)
                for e in document.members
                if e.device != self._id
            )
        return True

    def _report(self) -> None:
        self._is_due = False
        self._seq += 1
        report = Report(
            fleet=self._fleet,
            node=self._name,
            device=self._id,
            boot=1,
            seq=self._seq,
            instance="simulated",
            address="127.0.0.1",
            facts=self._facts,
            replicas=self._replicas,
            held=tuple(held for _, held in sorted(self._held.items())),
            neighbours=self.neighbours,
            schemas=READS,
        )
        self._tally["reports"] += self._line.is_up
        topic = topics.report(self._fleet, self._name)
        self._line.publish(topic, _signed(report, self._key), retain=True)

    def _report_anyway(self) -> None:
        self._report()
        self._later(PACE.report_every, self._report_anyway)

    def _measure(self) -> None:
        for each in ("", *(f"{e.deployment}/{e.workload}" for e in self._replicas)):
            leaf = f"{messages.WORKLOAD_LEAF}/{each}" if each else messages.SYSTEM_LEAF
            topic = messages.topic(self._fleet, self._name, leaf)
            self._line.publish(topic, _figures(each, int(time.time())))
        self._later(PACE.telemetry_every, self._measure)


class Crowd:
    """Devices that have tokens of the current fleet, in sites of one size."""

    def __init__(self, devices: int, at_each_site: int, tally: Counter[str]) -> None:
        self._key = SigningKey(a.seed("join"))
        self._sites = Counter(each // at_each_site for each in range(devices))
        with open_fleet() as opened:
            self._vouchers = [self._voucher(opened, each) for each in self._sites]
            opened.submit(*self._vouchers)
        self._devices = [Device(f"n{e}", opened.trust, tally) for e in range(devices)]

    def join(self, stage: Stage) -> None:
        """Have all enrol, and begin to connect."""
        vouchers = (self._vouchers[each] for each in self._sites.elements())
        turns = asyncio.Semaphore(HANDSHAKES)
        with ThreadPoolExecutor(ENROLMENTS) as pool:
            ways = pool.map(Device.enrol, self._devices, vouchers, repeat(self._key))
            for device, settings in zip(self._devices, ways, strict=True):
                stage.perform(device.run(settings, turns))

    def is_whole(self) -> bool:
        """Return whether each knows all others of its site."""
        pairs = sum(size * (size - 1) for size in self._sites.values())
        return sum(len(each.neighbours) for each in self._devices) == pairs

    def _voucher(self, opened: Fleet, site: int) -> Voucher:
        now = opened.now()
        return Voucher(
            fleet=opened.context.fleet,
            id=f"v-s{site}",
            key=self._key.public,
            site=f"s{site}",
            uses=self._sites[site],
            opens_at=now - HOUR,
            closes_at=now + 24 * HOUR,
            issued_at=now,
        )


def _certified(url: str, member: bytes) -> bytes:
    """Return a certificate; ask again when a busy hub keeps us waiting."""
    api = HubApi(url, ANYBODY)
    for _ in range(TRIES):
        with suppress(Unreachable):
            return api.submit(member).encode()
    raise BenchFailed(f"cannot enrol at {url}")


def _running(assignment: Assignment) -> tuple[ReplicaStatus, ...]:
    return tuple(
        ReplicaStatus(
            slot=each.slot,
            deployment=each.deployment,
            workload=each.workload,
            version=each.version,
            term=each.term,
            since=time.time(),
            state="running",
            healthy=True,
        )
        for each in assignment.replicas
    )


def _signed(document: Document, *keys: SigningKey) -> bytes:
    """Sign without reading it back: the hub does that."""
    kind = documents.payload_type(type(document))
    return envelope.sign(kind, documents.encode(document), keys)


@lru_cache(maxsize=4096)
def _opened(data: bytes) -> tuple[Document, Held]:
    """Read a document once for all who get it."""
    sealed = msgspec.json.decode(data, type=envelope.Envelope)
    body, kind = sealed.body, sealed.payload_type
    shape = documents.SHAPES[f"{kind.rpartition('.v')[0]}.v{schemas.FIRST_SCHEMA}+json"]
    found = msgspec.json.decode(body, type=shape)
    digest = envelope.digest(kind, body)
    return found, Held(stream=found.stream, version=found.counter[-1], digest=digest)


@lru_cache(maxsize=16)
def _figures(workload: str, second: int) -> bytes:
    """Return what everybody measured who tells it in this second."""
    return messages.encode(hub.figures_until(workload, second, RNG))
