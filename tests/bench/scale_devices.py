"""Thousands of lightweight devices in one thread that put a realistic load on a hub.

Each has its own keys, enrols over HTTPS and keeps its own TLS connection. It signs reports that
list its neighbours, and sends metrics at the rate of the `lan` profile. Unlike the fake devices of
`tests.support`, it verifies no signatures. It reports every assigned replica as healthy in its next
report.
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
from edge.documents import (
    Assignment,
    Deployment,
    Document,
    Member,
    Plan,
    Report,
    Trust,
    Voucher,
    schemas,
)
from edge.errors import Unreachable
from edge.model import Held, Neighbour, ReplicaStatus, SystemInfo, Workload, conditions
from edge.model.status import Condition
from edge.mqtt import compression
from edge.mqtt.connection import LastWill, MqttSettings
from edge.names import FleetName, NodeName, SiteName
from edge.placement import NodeView, revision_changes
from edge.sealing import OpeningKey, SigningKey
from edge.telemetry import messages
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.trust.device_rules import device_id
from node.failover.reporting.site_view import MAX_NEIGHBOURS_PER_REPORT
from node.uplink.https import HubApi
from tests.bench import hub
from tests.bench.hub import LAN_PROFILE
from tests.bench.measure import BenchFailed
from tests.bench.scale_mqtt import LightMqttClient
from tests.support import builders as a
from tests.support.fake_devices import FakeDeviceRunner

REPORT_AFTER = 0.05
"""Seconds for which changes are batched into one report."""
TRIES = 5
ENROLMENTS, HANDSHAKES = 20, 64  # at once
HOUR = 3600.0
UNVERIFIED_TLS = tls.unverified_context()
RNG = Random(1)
SYSTEM = SystemInfo(os="Debian GNU/Linux 13 (trixie)", kernel="6.12.48+deb13-arm64", podman="5.4.2")


class Device:
    """A simulated device; the shared ``tally`` counts reports and devices per revision."""

    def __init__(self, name: str, trust: Trust, tally: Counter[str]) -> None:
        self._fleet, self._name = FleetName(trust.fleet), NodeName(name)
        self._trust, self._tally = trust, tally
        self._key = SigningKey(a.seed(f"sign {name}"))
        self._id = device_id(self._key.public)
        self._facts = a.facts(serial=name)
        self._unsent_system: SystemInfo | None = SYSTEM
        self._held: dict[str, Held] = {}
        self._replicas: tuple[ReplicaStatus, ...] = ()
        self.neighbours: tuple[Neighbour, ...] = ()
        self._revisions: dict[tuple[str, int], Deployment] = {}
        self.name = name
        self.site = ""
        self._voucher = ""
        self._seq = 0
        self._is_due = False
        self._has_series = False
        self._can_compress = False

    def enrol(self, voucher: Voucher, join: SigningKey) -> MqttSettings:
        """Enrol in a fleet that the device already trusts; return its MQTT settings."""
        self.site = voucher.site
        self._voucher = voucher.id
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
        self._store(data)
        certificate = _request_certificate(self._trust.hubs[0].url, data)
        broker = urlsplit(self._trust.hubs[0].broker)
        status = topics.status(self._fleet, self._name)
        return MqttSettings(
            host=broker.hostname or "",
            port=broker.port or 0,
            client_id=self._name,
            tls=tls.device_context(self._trust.ca.encode(), certificate, key.seed),
            will=LastWill(topic=status, payload=b'{"state":"offline"}'),
            keepalive=LAN_PROFILE.keepalive,
        )

    async def run(self, settings: MqttSettings, handshakes: asyncio.Semaphore) -> None:
        """Run until cancelled."""
        self._line = LightMqttClient(settings, self._tally, self._on_connect, self._on_message)
        self._later = asyncio.get_running_loop().call_later
        self._later(RNG.uniform(0, LAN_PROFILE.telemetry_every), self._send_metrics)
        self._later(RNG.uniform(0, LAN_PROFILE.report_every), self._report_periodically)
        await self._line.run(RNG, handshakes)

    def drop_connection(self) -> None:
        self._line.drop_connection()

    def workloads(self, version: int) -> dict[str, Workload]:
        """Return the received workload of each replica that is assigned this revision."""
        return {
            each.slot: self._revisions[each.deployment, version].workloads_by_name[each.workload]
            for each in self._replicas
            if each.version == version
        }

    def send_series(self, payload: bytes) -> None:
        """Publish a batch of application metrics, without ever resending it."""
        if not self._has_series:
            self._has_series = True
            self._line.subscribe((topics.stored(self._fleet, self._name),))
        self._tally["batches"] += 1
        self._line.publish(topics.telemetry_series(self._fleet, self._name), payload)

    def _on_connect(self) -> None:
        self._line.subscribe(topics.for_node(self._fleet, self._name))
        status = topics.status(self._fleet, self._name)
        self._line.publish(status, b'{"state":"online"}', retain=True)
        self._unsent_system = SYSTEM
        self._report()

    def _on_message(self, topic: str, payload: bytes) -> None:
        leaf = topic.rpartition("/")[2]
        if leaf == "stored":
            self._tally["stored"] += len(msgspec.json.decode(payload)["ids"])
            return
        needs_report = leaf in {"reads", "wanted"}  # as in `node.uplink.hub_connection`
        if leaf == "reads":
            self._can_compress = schemas.allows_compression(payload)
        if leaf == "wanted":
            self._unsent_system = SYSTEM
        if payload and not needs_report and leaf != "soon":
            envelopes = envelope.unbundle(compression.decompress(payload))
            needs_report = sum(map(self._store, envelopes)) > 0
        if needs_report and not self._is_due:
            self._is_due = True
            self._later(REPORT_AFTER, self._report)

    def _store(self, data: bytes) -> bool:
        """Store a document; return whether it calls for a report."""
        document, held = _decode(data)
        before = self._held.get(held.stream)
        is_other_device = isinstance(document, Member | Report) and document.device != self._id
        is_other_token = isinstance(document, Voucher) and document.id != self._voucher
        if is_other_device or is_other_token:  # as in `node.desired.inventory`
            return False
        if before and before.version >= held.version:
            return False
        self._held[held.stream] = held
        if isinstance(document, Deployment):
            self._revisions[document.name, document.version] = document
        if isinstance(document, Assignment):
            self._replicas = tuple(map(self._mark_unchanged, _running(document)))
            self._tally.update({f"version {e.version}" for e in document.replicas})
        if isinstance(document, Plan):
            self.neighbours = tuple(
                Neighbour(device=e.device, name=e.name, state="alive", has_hub=True)
                for e in document.members
                if e.device != self._id
            )
        return True

    def _mark_unchanged(self, status: ReplicaStatus) -> ReplicaStatus:
        """Without this condition, the hub would make each unchanged job a canary in turn."""
        new = self._revisions.get((status.deployment, status.version))
        old = new and self._revisions.get((new.name, new.fallback))
        if old is None:
            return status
        view = NodeView(name=self._name, site=SiteName(self.site))
        if not revision_changes.is_unchanged(old, new, status.workload, view):
            return status
        condition = Condition(kind=conditions.UNCHANGED, code=conditions.UNCHANGED_REPLICA)
        return msgspec.structs.replace(status, conditions=(condition,))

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
            neighbours=self.neighbours[:MAX_NEIGHBOURS_PER_REPORT],
            schemas=a.capabilities(),
            system=self._unsent_system,
        )
        self._unsent_system = None
        self._tally["reports"] += self._line.is_up
        topic = topics.report(self._fleet, self._name)
        data = _signed(report, self._key)
        if self._can_compress:
            data = compression.compress(data)
        self._line.publish(topic, data, retain=True)

    def _report_periodically(self) -> None:
        self._report()
        self._later(LAN_PROFILE.report_every, self._report_periodically)

    def _send_metrics(self) -> None:
        for workload in ("", *(f"{e.deployment}/{e.workload}" for e in self._replicas)):
            leaf = (
                f"{messages.WORKLOAD_TOPIC_SUFFIX}/{workload}"
                if workload
                else messages.SYSTEM_TOPIC_SUFFIX
            )
            topic = messages.topic(self._fleet, self._name, leaf)
            self._line.publish(topic, _encoded_metrics(workload, int(time.time())))
        self._later(LAN_PROFILE.telemetry_every, self._send_metrics)


class SimulatedFleet:
    """Simulated devices with join tokens for the current fleet, in sites of equal size."""

    def __init__(
        self, devices: int, at_each_site: int, tally: Counter[str], roles: tuple[str, ...] = ("",)
    ) -> None:
        """The devices get the ``roles`` in turn, as a label and in their names."""
        self._key = SigningKey(a.seed("join"))
        self._sites = Counter(each // at_each_site for each in range(devices))
        self._groups = [(e // at_each_site, roles[e % len(roles)]) for e in range(devices)]
        with open_fleet() as opened:
            self._vouchers = {e: self._voucher(opened, *e) for e in sorted(set(self._groups))}
            opened.submit(*self._vouchers.values())
        names = (f"{role}-{n}" if role else f"n{n}" for n, (_, role) in enumerate(self._groups))
        self.devices = [Device(name, opened.trusted_keys, tally) for name in names]

    def join(self, stage: FakeDeviceRunner, handshakes_max: int = HANDSHAKES) -> None:
        """Enrol all devices and start their connections."""
        vouchers = (self._vouchers[each] for each in self._groups)
        handshakes = asyncio.Semaphore(handshakes_max)
        with ThreadPoolExecutor(ENROLMENTS) as pool:
            all_settings = pool.map(Device.enrol, self.devices, vouchers, repeat(self._key))
            for device, settings in zip(self.devices, all_settings, strict=True):
                stage.perform(device.run(settings, handshakes))

    def drop_connections(self) -> None:
        for device in self.devices:
            device.drop_connection()

    def is_whole(self) -> bool:
        """Return whether every device knows all its peers."""
        pairs = sum(size * (size - 1) for size in self._sites.values())
        return sum(len(each.neighbours) for each in self.devices) == pairs

    def _voucher(self, opened: Fleet, site: int, role: str) -> Voucher:
        now = opened.now()
        return Voucher(
            fleet=opened.context.fleet,
            id=f"v-s{site}{role}",
            labels={"role": role} if role else {},
            key=self._key.public,
            site=f"s{site}",
            uses=self._sites[site],
            opens_at=now - HOUR,
            closes_at=now + 24 * HOUR,
            issued_at=now,
        )


def _request_certificate(url: str, member: bytes) -> bytes:
    """Return the device's certificate, retrying if a busy hub times out."""
    api = HubApi(url, UNVERIFIED_TLS)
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
            proved=True,
        )
        for each in assignment.replicas
    )


def _signed(document: Document, *keys: SigningKey) -> bytes:
    """Sign a document without validating it; the hub does that."""
    kind = documents.type_of(document)
    return envelope.sign(kind, documents.encode(document), keys)


@lru_cache(maxsize=4096)
def _decode(data: bytes) -> tuple[Document, Held]:
    """Decode a document, cached for all devices that receive it."""
    sealed = msgspec.json.decode(data, type=envelope.Envelope)
    body, kind = sealed.body, sealed.payload_type
    document_type = documents.SHAPES[f"{kind.rpartition('.v')[0]}.v{schemas.FIRST_SCHEMA}+json"]
    document = msgspec.json.decode(body, type=document_type)
    digest = envelope.digest(kind, body)
    return document, Held(stream=document.stream, version=document.counter[-1], digest=digest)


@lru_cache(maxsize=16)
def _encoded_metrics(workload: str, second: int) -> bytes:
    """Return a metrics message, shared by all devices that send one in this second."""
    return messages.encode(hub.metrics_window(workload, second, RNG))
