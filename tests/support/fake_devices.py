"""Fake devices: real keys, documents and MQTT, but no containers.

A fake device enrols with a join file and verifies the hub's documents with `edge.trust`. It
immediately reports every assigned replica as healthy, unless a test overrides that. It decrypts its
secrets so that tests can inspect them.
"""

import asyncio
import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any

from msgspec.structs import replace

from edge import documents, envelope, joinfile, tls, topics, trust
from edge.documents import Assignment, Member, Report, Secret
from edge.model import Failure, ReplicaPlace, ReplicaStatus, conditions
from edge.model.switches import LayoutStatus
from edge.mqtt import compression
from edge.mqtt.client import Connected, MqttClient, MqttMessage
from edge.mqtt.connection import MqttSettings
from edge.names import FleetName, NodeName
from edge.sealing import OpeningKey, SigningKey
from edge.secrets import sealed_text
from edge.telemetry import messages
from edge.trust import Accepted, Known, Ledger
from edge.trust.device_rules import device_id
from node.desired import inventory
from node.settings import UPLINK_PROFILES
from node.uplink.https import HubApi
from tests.support import builders as a

PATIENCE = 60.0  # seconds
type StatusPolicy = Callable[[ReplicaPlace], dict[str, Any]]


def always_healthy(_: ReplicaPlace) -> dict[str, Any]:
    """Every replica runs and is healthy."""
    return {"state": "running", "healthy": True}


class FakeDevice:
    """One device; everything it holds is in memory."""

    def __init__(self, name: str, join_text: str, identity: str = "") -> None:
        """The keys follow from the name and ``identity``."""
        self.name = name
        self.mood: StatusPolicy = always_healthy
        self.has_plan = False
        """Whether it reports having the site plan.

        If so, the hub leaves failover to its neighbours, and fake devices never take over.
        """
        self.schemas = a.capabilities()
        """The schema version, the release and the features that it reports."""
        self.secrets: dict[str, bytes] = {}
        self.workloads: tuple[ReplicaPlace, ...] = ()
        self.failures: tuple[Failure, ...] = ()
        """The failed revisions that it reports."""
        self.join = joinfile.parse(join_text)
        self._sign, self._tls = (SigningKey(a.seed(f"{w} {name}{identity}")) for w in "st")
        self._seal = OpeningKey(a.seed(f"seal {name}"))
        self.id = device_id(self._sign.public)
        self.ledger = Ledger(fleet=self.join.fleet, anchor=self.join.root, me=self.id)
        self.received: Counter[str] = Counter()
        """Bytes by the last part of their topic."""
        self.on_stored: Callable[[bytes], None] = lambda _: None
        self._layouts: dict[str, LayoutStatus] = {}
        self._seq = 0
        self._broker: MqttClient | None = None

    def failed(self, slot: str, version: int, reason: str, log: str) -> Failure:
        """Return a report entry for a revision that failed on this device."""
        assert self.ledger.trust is not None
        who = trust.readers(self.ledger.trust, "", time.time())
        return Failure(
            slot=slot,
            deployment=slot.partition("/")[0],
            version=version,
            reason=reason,
            sealed_log=sealed_text.encrypt_text(log, (each.seal for each in who)),
        )

    def enrol(self) -> bytes:
        """Submit the member document and return the certificate."""
        url = self.join.hubs[0]
        for data in HubApi(url, tls.unverified_context()).fetch_trusted_key_lists(0):
            self.receive(data)
        self.receive(self.join.voucher)
        voucher = joinfile.voucher(self.join)
        mesh = OpeningKey(a.seed(f"mesh {self.name}")).public
        member = Member(
            fleet=self.join.fleet,
            device=self.id,
            name=self.name,
            version=1,
            voucher=voucher.id,
            keys=documents.DeviceKeys(
                sign=self._sign.public,
                seal=self._seal.public,
                mesh=mesh,
                wireguard=mesh,
                tls=self._tls.public,
            ),
        )
        data = documents.sign(member, SigningKey(self.join.seed), self._sign)
        self.receive(data)
        return HubApi(url, tls.unverified_context()).submit(data).encode()

    async def run(self, certificate: bytes) -> None:
        """Hold a connection and answer what comes, until cancelled."""
        held = self.ledger.trust
        assert held is not None
        host, _, port = held.hubs[0].broker.partition("://")[2].rpartition(":")
        settings = MqttSettings(
            host=host,
            port=int(port),
            client_id=self.name,
            tls=tls.device_context(held.ca.encode(), certificate, self._tls.seed),
            keepalive=UPLINK_PROFILES["lan"].keepalive,
        )
        fleet, node = FleetName(self.join.fleet), NodeName(self.name)
        ignored_topics = {topics.reads(fleet), topics.soon(fleet), topics.call(fleet, node)}
        async with MqttClient(settings, rng=Random(1)) as broker:
            self._broker = broker
            await broker.subscribe(*topics.for_node(fleet, node))
            async for event in broker:
                if isinstance(event, MqttMessage) and event.topic in ignored_topics:
                    continue  # as the first release does; a fake device also answers no call
                if isinstance(event, MqttMessage) and event.payload:
                    leaf = event.topic.rpartition("/")[2]
                    self.received[leaf] += len(event.payload)
                    if event.topic == topics.stored(fleet, node):
                        self.on_stored(event.payload)
                        continue
                    for data in envelope.unbundle(compression.decompress(event.payload)):
                        self.receive(data)
                if isinstance(event, MqttMessage | Connected):
                    await self.report()

    async def report(self) -> None:
        """Publish a report now."""
        assert self._broker is not None
        topic = topics.report(FleetName(self.join.fleet), NodeName(self.name))
        await self._broker.publish(topic, self.signed_report(), retain=True)

    async def tell(self, leaf: str, payload: bytes) -> None:
        """Publish metrics under a topic suffix from `edge.telemetry.messages`."""
        assert self._broker is not None
        fleet, node = FleetName(self.join.fleet), NodeName(self.name)
        await self._broker.publish(messages.topic(fleet, node, leaf), payload)

    async def send_series(self, payload: bytes) -> None:
        """Publish a batch of application metrics; `received` counts the answers."""
        assert self._broker is not None
        fleet, node = FleetName(self.join.fleet), NodeName(self.name)
        await self._broker.subscribe(topics.stored(fleet, node))
        await self._broker.publish(topics.telemetry_series(fleet, node), payload)

    async def publish_offline(self) -> None:
        """Publish an offline status, so that the hub need not wait for a timeout."""
        assert self._broker is not None
        topic = topics.status(FleetName(self.join.fleet), NodeName(self.name))
        await self._broker.publish(topic, b'{"state":"offline"}', retain=True)

    def receive(self, data: bytes) -> None:
        """Accept a signed document if it is valid."""
        verdict = trust.judge(data, self.ledger, time.time())
        if not isinstance(verdict, Accepted | Known):
            return
        document = verdict.document
        self.ledger.record(verdict)
        if isinstance(document, Assignment):
            self.workloads = document.replicas
            self._follow_switches(document)
        if isinstance(document, Secret) and not document.box:
            self.secrets.pop(document.name, None)
        elif isinstance(document, Secret):
            opened = trust.open_secret(document, self._seal, self.ledger)
            self.secrets[document.name] = opened

    def _follow_switches(self, assignment: Assignment) -> None:
        """Be ready for each layout switch that is announced, and finish it at once."""
        for switch in assignment.switches:
            name = switch.deployment
            self._layouts[name] = LayoutStatus(name, switch.revision, number=switch.number)
        for notice in assignment.upcoming:
            name = notice.deployment
            status = self._layouts.get(name) or LayoutStatus(name, notice.revision)
            self._layouts[name] = replace(status, prepared_for=notice.revision)

    def _status_fields(self, place: ReplicaPlace) -> dict[str, Any]:
        """A healthy replica passes a default rollout at once; in others, `mood` must say so."""
        order = self.ledger.fleet_order(place.deployment)
        if order and order.stops(place.slot, place.version):
            hold = conditions.create(conditions.HOLD, conditions.STOP_HOLD, effect="stops")
            return {"state": "ready", "healthy": True, "conditions": (hold,)}
        fields = self.mood(place)
        is_default = self.ledger.deployments[place.deployment].has_default_rollout
        return {"proved": is_default and fields.get("healthy", False), **fields}

    def signed_report(self) -> bytes:
        """Return a new report."""
        self._seq += 1
        known = self.ledger.deployments
        replicas = tuple(
            ReplicaStatus(
                slot=each.slot,
                deployment=each.deployment,
                workload=each.workload,
                version=each.version,
                term=each.term,
                since=time.time(),
                **self._status_fields(each),
            )
            for each in self.workloads
            if each.deployment in known
        )
        document = Report(
            fleet=self.join.fleet,
            node=self.name,
            device=self.id,
            boot=1,
            seq=self._seq,
            instance="puppet",
            address="127.0.0.1",
            facts=a.facts(),
            replicas=replicas,
            held=tuple(
                each
                for each in inventory.stored_documents(self.ledger, frozenset())
                if self.has_plan or not each.stream.startswith("plan/")
            ),
            schemas=self.schemas,
            failures=self.failures,
            layouts=tuple(each for name, each in self._layouts.items() if name in known),
        )
        return documents.sign(document, self._sign)


class FakeDeviceRunner:
    """Runs fake devices on an event loop in a thread."""

    def __init__(self) -> None:
        self.puppets: dict[str, FakeDevice] = {}
        self.has_plans = False
        self._loop = asyncio.new_event_loop()
        self._tasks: dict[str, Any] = {}

    def join(
        self, name: str, join_text: str, features: tuple[str, ...] = (), identity: str = ""
    ) -> FakeDevice:
        """Enrol a device and start it; ``features`` are those that not every device has."""
        puppet = FakeDevice(name, join_text, identity)
        puppet.has_plan = self.has_plans
        puppet.schemas = a.capabilities(*features)
        certificate = puppet.enrol()
        self.puppets[name] = puppet
        self._tasks[name] = asyncio.run_coroutine_threadsafe(puppet.run(certificate), self._loop)
        return puppet

    def report(self, *names: str) -> None:
        """Make the devices publish a report."""
        for name in names:
            self.complete(self.puppets[name].report())

    def complete(self, act: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine and wait for it."""
        asyncio.run_coroutine_threadsafe(act, self._loop).result(PATIENCE)

    def perform(self, act: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine in the background until the runner stops."""
        name = f"act {len(self._tasks)}"
        self._tasks[name] = asyncio.run_coroutine_threadsafe(act, self._loop)

    def lose(self, *names: str) -> None:
        """Take the devices offline cleanly."""
        for name in names:
            self.complete(self.puppets[name].publish_offline())
            self._tasks.pop(name).cancel()

    def leave(self) -> None:
        """Stop all devices and the loop; fail if a device has crashed."""
        broken = {name: task for name, task in self._tasks.items() if task.done()}
        self._loop.call_soon_threadsafe(self._loop.stop)
        assert not broken, {name: task.exception() for name, task in broken.items()}

    def play(self) -> None:
        """Run the loop until `leave`, then see every task to its end."""
        self._loop.run_forever()
        tasks = asyncio.all_tasks(self._loop)
        for task in tasks:
            task.cancel()
        self._loop.run_until_complete(_ended(tasks))
        self._loop.close()


async def _ended(tasks: set[asyncio.Task[Any]]) -> None:
    if tasks:
        await asyncio.wait(tasks, timeout=PATIENCE)


@contextmanager
def device_runner() -> Iterator[FakeDeviceRunner]:
    """Yield a runner, and stop it afterwards."""
    runner = FakeDeviceRunner()
    thread = threading.Thread(target=runner.play, name="puppets")
    thread.start()
    try:
        yield runner
    finally:
        runner.leave()
        thread.join(PATIENCE)
