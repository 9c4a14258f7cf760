"""A real hub process with its own Mosquitto, an operator, and devices that are only keys.

Documents come from `tests.support.builders`, with the current time, and travel over real HTTPS and
MQTT. The devices run nothing; they expose the messages that they receive.
"""

import asyncio
import http.client
import json
import os
import signal
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from edge import documents, envelope, tls, topics
from edge.documents import Assignment, Document, Session
from edge.mqtt import compression
from edge.mqtt.client import MqttClient
from edge.mqtt.connection import MqttSettings
from edge.mqtt.events import Connected, MqttMessage
from edge.names import FleetName, NodeName
from hub.broker import mosquitto_config
from tests.support import builders, hubs, programs
from tests.support.builders import DAY, OPERATOR, Device, signed
from tests.support.hubs import ROOT

FLEET = FleetName(builders.FLEET)
PATIENCE = 60.0  # seconds


@dataclass(slots=True)
class RealHub:
    """A hub that runs, and the operator who adopted it."""

    site: hubs.Site
    fingerprint: str
    code: str
    ca: bytes = b""
    token: str = ""
    trust: bytes = b""
    serials: int = field(default=0)

    @property
    def state(self) -> Path:
        """Its folder."""
        return self.site.folder / "hub"

    def ask(
        self, verb: str, path: str, body: bytes | None = None, **headers: str
    ) -> tuple[int, Any]:
        """Send one request over a connection of its own."""
        context = tls.client_context(self.ca) if self.ca else tls.unverified_context()
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self.site.port, context=context, timeout=PATIENCE
        )
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            connection.request(verb, path, body, named)
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read() or b"null")
        finally:
            connection.close()

    def post(self, *sealed: bytes, **headers: str) -> tuple[int, list[dict[str, Any]]]:
        """Submit documents; return the status and the results."""
        body = envelope.bundle(sealed)
        status, answer = self.ask("POST", "/v1/documents", body, **headers)
        return status, answer["results"]

    def accept(self, *made: Document) -> list[dict[str, Any]]:
        """Submit documents and assert that they are accepted."""
        status, results = self.post(*(signed(each) for each in made))
        assert status == 200, results
        return results

    def offer(self, code: str, *before: bytes) -> tuple[int, list[dict[str, Any]]]:
        """Try to adopt the hub with a code; ``before`` are earlier trust documents."""
        _, hub_info = self.ask("GET", "/v1/hub")
        hub = builders.hub_site(key=hub_info["key"], url=hub_info["url"], broker=hub_info["broker"])
        self.trust = signed(
            builders.trusted(1 + len(before), issued_at=time.time(), hubs=(hub,), ca=hub_info["ca"])
        )
        return self.post(*before, self.trust, Tutti_Adoption=code)

    def adopt(self) -> None:
        """Adopt the hub, log in, and sign voucher ``v1``."""
        status, results = self.offer(self.code)
        assert status == 200, results
        self.adopted()
        self.accept(voucher())

    def adopted(self) -> None:
        """Log in at a hub that has just been adopted."""
        self.ca = self.ask("GET", "/v1/hub")[1]["ca"].encode()
        self.log_in()

    def log_in(self) -> None:
        """Answer the hub's challenge."""
        self.token = ""
        _, asked = self.ask("GET", "/v1/challenge")
        answer = Session(fleet=FLEET, nonce=asked["nonce"], hub=asked["hub"])
        sealed = documents.sign(answer, OPERATOR)
        self.token = self.ask("POST", "/v1/sessions", sealed)[1]["token"]

    def enrol(self, device: Device, **changes: Any) -> bytes:
        """Enrol a device and return its certificate."""
        (result,) = self.accept(builders.member(device, **changes))
        return str(result["certificate"]).encode()

    def connection(self, device: Device, certificate: bytes) -> MqttSettings:
        """How a device connects to the broker."""
        return MqttSettings(
            host="127.0.0.1",
            port=self.site.broker_port,
            client_id=device.name,
            tls=tls.device_context(self.ca, certificate, device.tls.seed),
        )

    def broker_pid(self) -> int:
        """The process of its Mosquitto."""
        return int((self.state / "broker" / "pid").read_text().split()[0])

    def wipe_broker(self) -> None:
        """Kill its Mosquitto with SIGKILL and delete the broker's database."""
        os.kill(self.broker_pid(), signal.SIGKILL)
        database = mosquitto_config.DATABASE_FILE
        (self.state / "broker" / mosquitto_config.STATE_FOLDER / database).unlink(missing_ok=True)

    def until(self, fact: str, is_so: Any) -> None:
        """Poll until the condition is true."""
        self.site.until(fact, is_so)


def voucher(**changes: Any) -> documents.Voucher:
    """A voucher that is open now."""
    now = time.time()
    window = {"opens_at": now - DAY, "closes_at": now + DAY, "issued_at": now}
    return builders.voucher(**{**window, **changes})


def deployment(name: str = "web", version: int = 1, **changes: Any) -> Document:
    """Return a deployment issued now."""
    return builders.deployment(name, version, **{"issued_at": time.time(), **changes})


@contextmanager
def real_hub(folder: Path, broker: str = "") -> Iterator[RealHub]:
    """Yield a running hub that is not adopted yet, and stop it afterwards.

    With ``broker``, the hub expects an external broker on its broker port.
    """
    with hubs.site(folder) as site:
        fingerprint, _, code = site.init().partition(":")
        if broker:
            with (folder / "hub" / "hub.toml").open("a") as config:
                config.write(f'broker = "mqtts://127.0.0.1:{site.broker_port}"\n')
        site.start()
        yield RealHub(site=site, fingerprint=fingerprint, code=code)


class Probe:
    """A device at the broker; it collects what it is sent."""

    def __init__(self, hub: RealHub, device: Device, broker: MqttClient) -> None:
        self.hub = hub
        self.device = device
        self.broker = broker
        self.seq = 0

    async def desired(self) -> list[Document]:
        """Return the documents of the next message that has any."""
        return await self._documents(topics.desired(FLEET, NodeName(self.device.name)))

    async def assigned(self) -> Assignment:
        """Return the next assignment."""
        while True:
            last = (await self.desired())[-1]
            if isinstance(last, Assignment):
                return last

    async def secrets(self) -> list[Document]:
        """Return the secrets of the next message that has any."""
        return await self._documents(topics.secrets(FLEET, NodeName(self.device.name)))

    async def report(self, **changes: Any) -> None:
        """Publish a report."""
        self.seq += 1
        data = signed(builders.report(self.device, self.seq, **changes))
        topic = topics.report(FLEET, NodeName(self.device.name))
        assert await self.broker.publish(topic, data, retain=True)

    async def asked(self) -> list[str]:
        """Return the streams that a restored hub asks for next."""
        topic = topics.wanted(FLEET, NodeName(self.device.name))
        while True:
            message = await self.until(MqttMessage)
            if message.topic == topic and message.payload:
                return list(json.loads(message.payload)["streams"])

    async def hand_in(self, *sealed: bytes) -> None:
        """Send documents that the hub has requested."""
        topic = topics.documents(FLEET, NodeName(self.device.name))
        assert await self.broker.publish(topic, envelope.bundle(sealed))

    async def until(self, kind: type[Any]) -> Any:
        """Return the next event of a kind."""
        async with asyncio.timeout(PATIENCE):
            async for event in self.broker:
                if isinstance(event, kind):
                    return event
        raise AssertionError("the connection is over")

    async def _documents(self, topic: str) -> list[Document]:
        async with asyncio.timeout(PATIENCE):
            while True:
                message = await self.until(MqttMessage)
                if message.topic == topic and message.payload:
                    found = envelope.unbundle(compression.decompress(message.payload))
                    return [builders.decode_unverified(each)[0] for each in found]


@asynccontextmanager
async def probe(hub: RealHub, device: Device, certificate: bytes) -> AsyncIterator[Probe]:
    """Give a device that is connected and subscribed."""
    settings = hub.connection(device, certificate)
    async with MqttClient(settings, rng=Random(1)) as broker:
        made = Probe(hub, device, broker)
        await made.until(Connected)
        await broker.subscribe(*topics.for_node(FLEET, NodeName(device.name)))
        yield made


def nodes(hub: RealHub) -> dict[str, str]:
    """The state of every device."""
    rows = hub.ask("GET", "/v1/nodes")[1]["nodes"]
    return {row["name"]: row["state"] for row in rows}


def run(hub: RealHub, *words: str) -> tuple[int, str]:
    """Run an edge-hub command on the hub's state; return its exit code and stderr."""
    arguments = (*words, "--state", str(hub.state))
    done = programs.run(
        programs.HUB, arguments, environment=os.environ, folder=ROOT, within=PATIENCE
    )
    return done.returncode, done.stderr
