"""A CA, a real Mosquitto under the hub's supervisor, and client identities for it."""

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import nacl.signing
from msgspec.structs import replace

from edge import tls
from edge.mqtt.client import Connected, MqttClient, MqttEvent, MqttMessage
from edge.mqtt.connection import MqttSettings
from edge.names import FleetName
from edge.tls import Validity
from hub.broker import mosquitto_config
from hub.broker.mosquitto import BrokerCredentials, Mosquitto, SupervisorConfig
from hub.keys import authority
from hub.keys.authority import CertificateAuthority
from tests.support import builders
from tests.support.pem import common_name

HOST = "127.0.0.1"
FLEET = FleetName("shop")
ROOT = f"edge/v1/{FLEET}"
DAY = 24 * 3600.0
TIMEOUT = 60.0  # seconds


class ClientIdentity:
    """A client's key and certificate."""

    def __init__(self, certificate: bytes, seed: bytes, ca: bytes) -> None:
        """Build `tls`, the context that the client connects with."""
        self.certificate = certificate
        self.serial = authority.certificate_serial(certificate)
        self.name = common_name(certificate)
        self.tls = tls.device_context(ca, certificate, seed)


class BrokerSite:
    """The certificates of a fleet, and the settings of its broker."""

    def __init__(self, folder: Path) -> None:
        """Make a CA and a server certificate for this machine's loopback."""
        now = time.time()
        key = authority.generate_key()
        self.window = Validity(not_before=authority.CA_VALID_FROM, not_after=now + DAY)
        self.ca_pem = authority.create_ca_certificate(key, FLEET, now)
        self.ca: CertificateAuthority = authority.load_ca(self.ca_pem, key)
        self.folder = folder
        self.port = free_port()
        self.revoked: list[int] = []
        self._server_key = authority.generate_key()

    def material(self, viewers: Iterable[str] = ()) -> BrokerCredentials:
        """Return the broker's current credentials, including the CRL."""
        certificate = authority.issue_server_certificate(
            self.ca, [HOST], self._server_key, self.window
        )
        crl = authority.build_crl(self.ca, self.revoked, time.time(), number=1)
        return BrokerCredentials(
            ca=self.ca_pem,
            certificate=certificate,
            key=self._server_key,
            crl=crl,
            viewers=tuple(viewers),
        )

    def device(self, name: str) -> ClientIdentity:
        """Issue a device identity."""
        return self._person(name, authority.issue_device_certificate)

    def viewer(self, name: str) -> ClientIdentity:
        """Issue a read-only viewer identity."""
        return self._person(name, authority.issue_read_only_certificate)

    def hub(self) -> ClientIdentity:
        """Issue the hub's client identity."""
        return self._person(
            "", lambda ca, _, *rest: authority.issue_hub_client_certificate(ca, *rest)
        )

    def mosquitto(self, viewers: Iterable[str] = (), **changed) -> Mosquitto:
        """A broker that is not running yet."""
        config = mosquitto_config.BrokerSettings(
            folder=str(self.folder / "broker"), port=self.port, address=HOST
        )
        settings = SupervisorConfig(config=config, fleet=FLEET, **changed)
        return Mosquitto(settings, self.material(viewers))

    def settings(self, person: ClientIdentity, **changed) -> MqttSettings:
        """Return the MQTT settings for a client."""
        return MqttSettings(
            host=HOST, port=self.port, tls=person.tls, **{"client_id": person.name, **changed}
        )

    def _person(self, name: str, issue) -> ClientIdentity:
        seed = os.urandom(32)
        public = bytes(nacl.signing.SigningKey(seed).verify_key)
        return ClientIdentity(issue(self.ca, name, public, self.window), seed, self.ca_pem)


def free_port() -> int:
    """Return an unused TCP port."""
    with socket.create_server((HOST, 0)) as server:
        return int(server.getsockname()[1])


@asynccontextmanager
async def running(mosquitto: Mosquitto) -> AsyncIterator[Mosquitto]:
    """Run a broker until the block ends."""
    task = asyncio.create_task(mosquitto.run())
    try:
        await ready(mosquitto, task)
        yield mosquitto
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def ready(mosquitto: Mosquitto, task: asyncio.Task | None = None) -> None:
    """Wait until the broker accepts connections; raise what its task raised."""
    waiting = asyncio.create_task(mosquitto.ready.wait())
    tasks = {waiting, task} if task else {waiting}
    done, _ = await asyncio.wait(tasks, timeout=TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    for finished in done:
        finished.result()
    assert done, f"the broker is not ready: {list(mosquitto.lines)}"


@asynccontextmanager
async def online(settings: MqttSettings, *topics: str) -> AsyncIterator[MqttClient]:
    """A client that is connected and subscribed when the block begins."""
    async with MqttClient(settings, rng=Random(1)) as broker:
        await until(broker, Connected)
        await broker.subscribe(*topics)
        yield broker


async def until(broker: MqttClient, kind: type[MqttEvent]) -> MqttEvent:
    """Return the next event of a type, skipping all others."""
    async with asyncio.timeout(TIMEOUT):
        async for event in broker:
            if isinstance(event, kind):
                return event
    raise AssertionError("the broker has no more events")


async def messages(broker: MqttClient, count: int) -> list[tuple[str, bytes]]:
    """The next ``count`` messages."""
    received = []
    for _ in range(count):
        message = await until(broker, MqttMessage)
        received.append((message.topic, message.payload))
    return received


async def silence(broker: MqttClient, *, lasting: float = 0.3) -> bool:
    """Return whether no message arrives for ``lasting`` seconds."""
    try:
        async with asyncio.timeout(lasting):
            async for event in broker:
                if isinstance(event, MqttMessage):
                    return False
    except TimeoutError:
        return True
    return True


async def eventually(condition: Callable[[], bool]) -> None:
    """Poll until the condition is true."""
    async with asyncio.timeout(TIMEOUT):
        while not condition():  # noqa: ASYNC110 - other processes set no events
            await asyncio.sleep(0.02)


def long_lived_site(folder):
    """Return a broker site whose certificates are also valid at the documents' time."""
    site = BrokerSite(folder)
    end = max(time.time(), builders.NOW) + DAY
    site.window = replace(site.window, not_after=end)
    return site
