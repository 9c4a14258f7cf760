"""A real hub with HTTPS, SQLite and Mosquitto: crashes, revocation and forged documents."""

import asyncio
import os
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import pytest

from edge import documents, tls, topics
from edge.documents import Assignment, CertificateRequest, Deployment, Secret, schemas
from edge.mqtt.client import MqttClient
from edge.mqtt.connection import MqttSettings
from edge.mqtt.events import Connected, Disconnected, MqttMessage
from edge.names import NodeName
from hub.broker import mosquitto_config
from hub.fleet.rate_limits import ConnectionLimits
from tests.support import builders, real_hub
from tests.support.builders import DAY, OPERATOR, STRANGER, Device, signed
from tests.support.hubs import ROOT
from tests.support.real_hub import FLEET, PATIENCE, RealHub, deployment, nodes, probe, run

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def unadopted(tmp_path) -> Iterator[RealHub]:
    with real_hub.real_hub(tmp_path) as hub:
        yield hub


@pytest.fixture
def hub(unadopted) -> RealHub:
    """A hub that was adopted, and an operator who is logged in."""
    unadopted.adopt()
    return unadopted


def reason(posted) -> str:
    """Why the last document was refused."""
    return posted[1][-1]["reason"]


def replicas(hub: RealHub) -> list[tuple[str, str, bool]]:
    """(node, state, healthy) of every replica, as the hub shows it."""
    rows = hub.ask("GET", "/v1/replicas")[1]["replicas"]
    return [(row["node"], row["state"], row["healthy"]) for row in rows]


def test_hub_is_adopted_once_and_only_with_its_code(unadopted):
    assert unadopted.offer("wrong")[0] == 403
    assert unadopted.ask("GET", "/v1/hub")[1]["adopted"] is False
    assert unadopted.offer(unadopted.code)[0] == 200
    assert unadopted.ask("GET", "/v1/hub")[1]["adopted"] is True
    thief = documents.sign(
        builders.trusted(root=documents.KeySet(keys=(STRANGER.public,))), STRANGER
    )
    assert unadopted.post(thief, Tutti_Adoption=unadopted.code)[0] == 403


@pytest.mark.long
def test_fingerprint_matches_the_served_certificate(unadopted):
    shown = tls.peer_certificate("127.0.0.1", unadopted.site.port, timeout=PATIENCE)
    assert tls.fingerprint(shown) == unadopted.fingerprint


async def test_a_deploy_reaches_a_device_and_its_report_comes_back(hub):
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        hub.accept(deployment())
        desired = await device.desired()
        assert [type(each) for each in desired] == [Deployment, Assignment]
        last = desired[-1]
        assert isinstance(last, Assignment)
        assert last.replicas == (builders.place("web/web.1"),)
        assert replicas(hub) == [("n1", "waiting", False)]
        running = builders.status("web/web.1")
        await device.report(replicas=(running,))
        hub.until("web runs", lambda: replicas(hub) == [("n1", "running", True)])


@pytest.mark.long
async def test_devices_are_notified_before_a_deploy_is_signed(hub):
    """Devices can then start Podman's service before the assignment arrives."""
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        path = "/v1/documents?prefix=deployment/"
        assert hub.ask("GET", path, Tutti_Deploying="yes")[0] == 200
        while (await device.until(MqttMessage)).topic != topics.soon(FLEET):
            continue


@pytest.mark.long
async def test_secret_reaches_its_device_before_the_assignment(hub):
    certificate = hub.enrol(N1)
    hub.accept(builders.node(N1, issued_at=time.time()))
    secret = documents.Secret(
        **{
            name: getattr(builders.secret("web/token", N1), name)
            for name in ("fleet", "name", "version", "recipient", "box")
        },
        issued_at=time.time(),
    )
    async with probe(hub, N1, certificate) as device:
        await device.report()
        work = builders.workload(secrets={"token": "/run/secrets/token"})
        hub.accept(secret, deployment(workloads=(work,)))
        (arrived,) = await device.secrets()
        assert isinstance(arrived, Secret)
        assert arrived.recipient == N1.id
        assert (await device.assigned()).replicas[0].slot == "web/web.1"


@pytest.mark.long
async def test_a_revoked_device_is_cut_off(hub):
    """It is disconnected and cannot return; other devices are unaffected."""
    first, second = hub.enrol(N1), hub.enrol(N2)
    async with probe(hub, N1, first) as thief, probe(hub, N2, second) as neighbour:
        await thief.report()
        revocation = builders.revocation(issued_at=time.time(), devices=(N1.id,))
        await asyncio.to_thread(hub.accept, revocation)
        await thief.until(Disconnected)
        back = await thief.until(Disconnected)
        assert back.is_refusal
        assert "REVOKED" in back.reason
        assert reason(hub.post(signed(builders.certificate_request(N1)))) == "revoked"
        await neighbour.report()
    hub.until("n1 is revoked", lambda: nodes(hub)["n1"] == "revoked")


@pytest.mark.long
async def test_a_revocation_is_in_force_after_a_crash(hub):
    """The list is made from the database whenever the hub starts."""
    certificate = hub.enrol(N1)
    hub.accept(builders.revocation(issued_at=time.time(), devices=(N1.id,)))
    hub.site.process.kill()
    hub.site.process.wait(PATIENCE)
    (hub.state / "crl.pem").unlink(missing_ok=True)
    hub.site.start()
    settings = hub.connection(N1, certificate)
    async with MqttClient(settings, rng=Random(1)) as broker:
        async with asyncio.timeout(PATIENCE):
            async for event in broker:
                if isinstance(event, Disconnected) and event.is_refusal:
                    break
        assert broker.counters["connected"] == 0


@pytest.mark.long
async def test_recovers_from_a_wiped_broker(hub):
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        hub.accept(deployment())
        await device.desired()
        hub.wipe_broker()
        await device.until(Connected)
        assert (await device.assigned()).seq == 1


@pytest.mark.long
async def test_a_large_revision_reaches_offline_devices_of_a_large_fleet(hub):
    """The broker does not retain it, so the hub sends it on each connection."""
    hub.accept(real_hub.voucher(identity="many", uses=400))
    hub.accept(*(builders.member(Device(f"x{n}"), voucher="many") for n in range(400)))
    certificates = {device: hub.enrol(device) for device in (N1, N2)}
    for device, schema in ((N1, schemas.newest_schema()), (N2, schemas.OLDEST_SCHEMA)):
        async with probe(hub, device, certificates[device]) as connected:
            await connected.report(schemas=schemas.encode_capabilities(schema))
    hub.until("both report", lambda: list(nodes(hub).values()).count("ready") == 2)
    files = {f"/etc/{n}": "x" * 15_000 for n in range(10)}
    hub.accept(deployment(workloads=(builders.workload("web", replicas=2, files=files),)))
    for device in (N1, N2):
        await revision_after_connect(hub, device, certificates[device])
        assert not (await revision_after_connect(hub, device, certificates[device])).retain


async def revision_after_connect(hub: RealHub, device: Device, certificate: bytes) -> MqttMessage:
    """Connect as a device does, and return the first desired state that has a large revision."""
    async with probe(hub, device, certificate) as connected:
        await connected.broker.publish(topics.status(FLEET, device.name), b'{"state":"online"}')
        while True:
            message = await connected.until(MqttMessage)
            is_desired = message.topic == topics.desired(FLEET, device.name)
            if is_desired and len(message.payload) > 150_000:
                return message


async def test_killed_hub_resumes_without_signing_twice(hub):
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        hub.accept(deployment())
        before = await device.assigned()
        hub.site.process.kill()
        hub.site.process.wait(PATIENCE)
        hub.site.start()
        hub.log_in()
        assert await device.assigned() == before
        await device.report()  # as a device does on every new connection
        hub.until("n1 is known", lambda: nodes(hub) == {"n1": "ready"})
        hub.accept(deployment(version=2))
        assert (await device.assigned()).seq == before.seq + 1


def test_rejects_invalid_join_tokens_with_distinct_reasons(hub):
    past = {"opens_at": time.time() - 2 * DAY, "closes_at": time.time() - DAY}
    hub.accept(real_hub.voucher(identity="old", **past))
    hub.accept(real_hub.voucher(identity="one", uses=1))
    hub.enrol(N1, voucher="one")

    def refusal(*made, **changes) -> str:
        return reason(hub.post(signed(builders.member(N2, **changes), *made)))

    assert refusal(voucher="old") == "voucher-closed"
    assert refusal(voucher="one") == "voucher-used-up"
    assert refusal(voucher="never") == "unknown-voucher"
    assert refusal(fleet="other") == "wrong-fleet"
    forged = documents.sign(builders.member(N2), STRANGER, N2.sign)
    assert reason(hub.post(forged)) == "not-authorised"
    assert hub.enrol(N1, voucher="one")  # a member may enrol again


@pytest.mark.long
def test_rejects_a_device_name_that_is_taken(hub):
    hub.enrol(N1)
    impostor = builders.member(N2, name="n1")
    join = builders.signing_key("join v1")
    posted = hub.post(documents.sign(impostor, join, N2.sign))
    assert reason(posted) == "name-taken"


@pytest.mark.long
async def test_copied_key_raises_an_alarm(hub):
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        await device.report(boot=2, instance="clone")
        await device.report()
        hub.until("an alarm", lambda: "two machines" in alarm(hub))


def alarm(hub: RealHub) -> str:
    """Return n1's alarm text."""
    return hub.ask("GET", "/v1/nodes")[1]["nodes"][0]["alarm"]


@pytest.mark.long
async def test_a_dashboard_sees_telemetry_and_nothing_else(hub):
    wall, seed = Device("wall"), Device("wall").tls
    request = CertificateRequest(fleet=FLEET, subject="view.wall", key=seed.public, serial=1)
    _, (result,) = hub.post(documents.sign(request, OPERATOR))
    first = hub.enrol(N1)
    settings = MqttSettings(
        host="127.0.0.1",
        port=hub.site.broker_port,
        client_id="view.wall",
        tls=tls.device_context(hub.ca, result["certificate"].encode(), wall.tls.seed),
    )
    seen: set[str] = set()
    async with probe(hub, N1, first) as device, MqttClient(settings, rng=Random(1)) as view:
        await view.subscribe(f"{topics.root(FLEET)}/#")
        async with asyncio.timeout(PATIENCE):
            while not any("telemetry" in topic for topic in seen):
                await device.report()
                topic = topics.telemetry_system(FLEET, NodeName("n1"))
                await device.broker.publish(topic, b'{"cpu_percent":1}')
                seen |= await arriving(view)
    # The trust document is public.
    private = {topic for topic in seen if "/fleet/" not in topic}
    assert private == {topic}


async def arriving(broker: MqttClient) -> set[str]:
    """Topics of what comes within a moment."""
    seen: set[str] = set()
    try:
        async with asyncio.timeout(0.5):
            async for event in broker:
                if isinstance(event, MqttMessage):
                    seen.add(event.topic)
    except TimeoutError:
        pass
    return seen


@pytest.fixture
def external_hub(tmp_path) -> Iterator[RealHub]:
    """A hub configured for an external broker that is not running yet."""
    with real_hub.real_hub(tmp_path, broker="another") as hub:
        hub.adopt()
        yield hub


@contextmanager
def external_broker(hub: RealHub) -> Iterator[subprocess.Popen[bytes]]:
    """Run an external Mosquitto with the files that the hub wrote for it."""
    folder = hub.site.folder / "elsewhere"
    (folder / mosquitto_config.STATE_FOLDER).mkdir(parents=True)
    assert run(hub, "broker", str(folder), "127.0.0.1", "localhost")[0] == 0
    settings = mosquitto_config.BrokerSettings(
        folder=str(folder), port=hub.site.broker_port, keeps_root=True
    )
    (folder / "mosquitto.conf").write_text(mosquitto_config.render_config(settings))
    with subprocess.Popen(
        ["mosquitto", "-c", str(folder / "mosquitto.conf")], stderr=subprocess.DEVNULL
    ) as process:
        yield process
        process.terminate()


@pytest.mark.long
async def test_works_with_an_external_broker(external_hub):
    """A revoked device is evicted even though the broker lacks the revocation list."""
    certificate, second = external_hub.enrol(N1), external_hub.enrol(N2)
    with external_broker(external_hub):
        async with (
            probe(external_hub, N1, certificate) as thief,
            probe(external_hub, N2, second) as neighbour,
        ):
            await thief.report()
            external_hub.until("n1 reports", lambda: nodes(external_hub)["n1"] == "ready")
            external_hub.accept(deployment())
            assert (await thief.assigned()).seq == 1
            gone = builders.revocation(issued_at=time.time(), devices=(N1.id,))
            await asyncio.to_thread(external_hub.accept, gone)
            for _ in range(2):  # it comes back, and speaks, and is cut off again
                await thief.until(Disconnected)
                await thief.until(Connected)
                await thief.report()
            await neighbour.report()


@pytest.mark.long
def test_sigterm_ends_long_polls_and_exits_promptly(hub):
    path = "/v1/events?after=1000000&wait=60"
    waiting = threading.Thread(target=lambda: hub.ask("GET", path))
    waiting.start()
    time.sleep(0.3)
    began = time.monotonic()
    hub.site.process.send_signal(signal.SIGTERM)
    assert hub.site.process.wait(PATIENCE) == 0
    assert time.monotonic() - began < 45
    waiting.join(PATIENCE)
    with pytest.raises(ProcessLookupError):
        os.kill(hub.broker_pid(), 0)


@pytest.mark.long
def test_raises_its_open_file_limit(unadopted):
    """With a shell's limit of 1,024, one client address could use up all descriptors."""
    unadopted.site.stop()
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    try:
        unadopted.site.start()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    now, _ = resource.prlimit(unadopted.site.process.pid, resource.RLIMIT_NOFILE)
    assert now > 2 * ConnectionLimits().address_max


@pytest.mark.long
def test_a_second_hub_on_the_same_folder_is_refused(unadopted):
    """A second `init` is refused too."""
    assert run(unadopted, "run")[0] == 1
    assert "running already" in run(unadopted, "run")[1]
    assert "already contains a hub" in run(unadopted, "init")[1]


def test_refuses_a_damaged_database_and_leaves_it_unchanged(unadopted):
    unadopted.site.stop()
    database = unadopted.state / "hub.db"
    database.write_bytes(b"x" * 8192)
    code, output = run(unadopted, "run")
    assert code == 1
    assert "is damaged" in output
    assert "restore a backup" in output
    assert "Traceback" not in output
    assert database.read_bytes() == b"x" * 8192


@pytest.mark.long
def test_reports_a_port_in_use_without_a_traceback(unadopted):
    other = unadopted.site.folder / "other"
    port = str(unadopted.site.port)
    words = [sys.executable, "-m", "hub.cli"]
    place = ("--state", str(other), "--listen", f"127.0.0.1:{port}")
    subprocess.run([*words, "init", *place], cwd=ROOT, check=True, capture_output=True)
    done = subprocess.run([*words, "run", *place], cwd=ROOT, check=False, capture_output=True)
    assert done.returncode == 1
    assert b"cannot listen on 127.0.0.1, port " + port.encode() in done.stderr
    assert b"Traceback" not in done.stderr
