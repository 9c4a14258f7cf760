"""A real hub with external brokers: Mosquitto and an ejabberd cluster."""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from edge import tls
from edge.documents import CertificateRequest, Trust
from edge.mqtt.events import MQTT5_REQUIRED_MESSAGE, Connected, Disconnected, MqttMessage
from hub.broker.checks.messages import MESSAGES
from hub.broker.products.ejabberd import ERLANG_NET_TICKTIME_SECONDS
from tests.support import brokers, builders, hubs
from tests.support.brokers import FIRST, SECOND, BrokerProcesses, device_at
from tests.support.builders import Device
from tests.support.real_hub import Probe, RealHub, deployment, nodes

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def cluster(tmp_path) -> Iterator[BrokerProcesses]:
    """Two machines; the hub is at the first."""
    with (
        brokers.hub_with_external_broker(tmp_path, FIRST, SECOND) as hub,
        BrokerProcesses(hub) as machines,
    ):
        machines.ejabberd(FIRST)
        hub.until("the hub is connected", lambda: is_connected(hub))
        machines.ejabberd(SECOND)
        yield machines


@pytest.fixture
def alone(tmp_path) -> Iterator[BrokerProcesses]:
    """A hub whose broker has one address, and is not there yet."""
    with brokers.hub_with_external_broker(tmp_path, FIRST) as hub, BrokerProcesses(hub) as machines:
        yield machines


def https_connection(hub: RealHub) -> closing[HTTPSConnection]:
    """A connection that waits as long as an answer takes."""
    context = tls.client_context(hub.ca)
    return closing(HTTPSConnection("127.0.0.1", hub.site.port, context=context))


def broker_checks(hub: RealHub, *levels: str) -> dict[str, str]:
    """Run the broker checks and return results of these levels. They must log nothing."""
    hub.until("the hub is connected", lambda: is_connected(hub))
    log = hub.site.folder / "hub.log"
    before = log.read_text()
    with https_connection(hub) as web:
        signed = {"Authorization": f"Bearer {hub.token}"}
        web.request("POST", "/v1/broker/checks", headers=signed)
        checks = json.load(web.getresponse())["checks"]
    assert [each["name"] for each in checks] == list(MESSAGES)
    assert log.read_text() == before
    assert hub.ask("GET", "/v1/counters")[1]["counters"] == {}
    return {each["name"]: each["text"] for each in checks if each["level"] in levels}


def is_connected(hub: RealHub) -> bool:
    """Return whether the hub's last broker event is `connected`."""
    events = hub.ask("GET", "/v1/events")[1]["events"]
    return [e["kind"] for e in events if e["subject"] == "broker"][-1:] == ["connected"]


async def asked_to_report(device: Probe) -> None:
    """Wait for what makes a real device report."""
    while True:
        message = await device.until(MqttMessage)
        if message.topic.endswith("/wanted") and not message.payload:
            return


async def report_and_wait(device: Probe) -> None:
    """Report when asked, and wait until the hub has it."""
    await asked_to_report(device)
    await device.report()
    hub, name = device.hub, device.device.name
    hub.until(f"{name} reports", lambda: nodes(hub)[name] == "ready")


@pytest.mark.long
async def test_cluster_serves_on_either_node_and_survives_losing_one(cluster):
    """The second node does not retain what the hub published on the first."""
    hub = cluster.hub
    certificate = hub.enrol(N1)
    async with device_at(hub, FIRST, N1, certificate) as early:
        await report_and_wait(early)
        hub.accept(deployment())
        await early.assigned()
    async with device_at(hub, SECOND, N1, certificate) as late:
        assert isinstance((await late.desired())[0], Trust)
        assert (await late.assigned()).seq == 1
        cluster.kill(FIRST)
        await asked_to_report(late)
        hub.accept(deployment(version=2))
        while (await late.assigned()).seq == 1:
            pass


@pytest.mark.long
async def test_cluster_recovers_from_kills_and_a_freeze(cluster):
    hub = cluster.hub
    for count, lost in enumerate(((FIRST,), (FIRST, SECOND))):
        for address in lost:
            cluster.kill(address)
        cluster.ejabberd(*lost)
        await both_serve(hub, f"killed-{count}")
    async with device_at(hub, SECOND, N2, hub.enrol(N2)) as witness:
        cluster.running[FIRST].send_signal(signal.SIGSTOP)
        time.sleep(2 * ERLANG_NET_TICKTIME_SECONDS)
        cluster.running[FIRST].send_signal(signal.SIGCONT)
        await witness.until(Connected)
    await both_serve(hub, "thawed")


async def both_serve(hub: RealHub, name: str) -> None:
    """Check that a new device on each broker node exchanges messages with the hub."""
    for address in (FIRST, SECOND):
        device = Device(f"{name}-{address[-1]}")
        async with device_at(hub, address, device, hub.enrol(device)) as new:
            await report_and_wait(new)


def test_doctor_finds_nothing_wrong_with_the_hubs_own_broker(tmp_path):
    with hubs.site(tmp_path) as site:
        shown = site.init()
        site.start()
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        site.edgectl("hub", "adopt", site.url, "--fingerprint", shown)
        log = tmp_path / "hub.log"
        site.until("it is connected", lambda: "\nconnected to" in log.read_text())
        findings = [e for e in site.rows("doctor", "--broker") if e["subject"] == "broker"]
        assert [each["level"] for each in findings] == ["ok"] * (1 + len(MESSAGES)), findings


@pytest.mark.long
def test_cluster_passes_the_checks_with_its_quirks_noted(cluster):
    """The hub compensates for both quirks."""
    checks = broker_checks(cluster.hub, "ok")
    assert list(checks) == list(MESSAGES)
    assert "ignores case" in checks["capitals"]
    assert "not on every machine" in checks["retained"]


@pytest.mark.long
def test_each_missing_setting_is_found(alone):
    """The configuration that the hub writes passes all checks."""
    alone.mosquitto(FIRST)
    assert broker_checks(alone.hub, "warning", "problem") == {}
    alone.kill(FIRST)
    alone.hub.until("the hub misses it", lambda: not is_connected(alone.hub))
    gone = ("acl_file", "require_certificate", "use_identity_as_username")
    alone.mosquitto(
        FIRST,
        **dict.fromkeys((*gone, "use_username_as_clientid"), ""),
        allow_anonymous="true",
        max_packet_size="100000",
        max_queued_messages="10",
        max_queued_bytes="",
    )
    assert set(broker_checks(alone.hub, "warning", "problem")) == {
        *("no-certificate", "other-topics", "forged-report", "client-id"),
        *("capitals", "large-message", "retained", "queue"),
    }


@pytest.mark.long
def test_two_unclustered_brokers_fail_the_checks(tmp_path):
    with (
        brokers.hub_with_external_broker(tmp_path, FIRST, SECOND) as hub,
        BrokerProcesses(hub) as machines,
    ):
        machines.mosquitto(FIRST)
        hub.until("the hub is connected", lambda: is_connected(hub))
        machines.mosquitto(SECOND)
        wrong = {"own-topics", "report", "second-machine", "other-topics"}
        assert wrong <= set(broker_checks(hub, "warning", "problem"))


@pytest.mark.long
def test_rejects_a_broker_without_mqtt_5(alone):
    """NATS is such a broker."""
    hub, folder = alone.hub, brokers.broker_config_dir(alone.hub, "mosquitto")
    (folder / "nats.conf").write_text(
        f'server_name: old, listen: "{FIRST}:{hubs.free_port()}"\n'
        f'jetstream {{store_dir: "{folder}"}}\n'
        f'mqtt {{listen: "{FIRST}:{hub.site.broker_port}", tls {{timeout: 30\n'
        f'cert_file: "{folder}/server.pem", key_file: "{folder}/server.key"}}}}\n'
    )
    alone.start(FIRST, "/usr/sbin/nats-server", "-c", str(folder / "nats.conf"))
    hub.until("it says so", lambda: MQTT5_REQUIRED_MESSAGE in str(hub.ask("GET", "/v1/events")))
    (check,) = hub.ask("POST", "/v1/broker/checks")[1]["checks"]
    assert check["level"] == "problem"
    assert MQTT5_REQUIRED_MESSAGE in check["text"]


async def test_a_broker_that_fetched_the_list_refuses_a_revoked_device(alone):
    """Fetching it takes no login."""
    hub = alone.hub
    alone.mosquitto(FIRST)
    async with device_at(hub, FIRST, N1, hub.enrol(N1)) as thief:
        before = crl(hub)
        assert crl(hub) == before
        hub.accept(builders.revocation(issued_at=time.time(), devices=(N1.id,)))
        (brokers.broker_config_dir(hub, "mosquitto") / "crl.pem").write_bytes(crl(hub))
        alone.kill(FIRST)
        alone.mosquitto(FIRST)
        while not (await thief.until(Disconnected)).is_refusal:
            pass
    async with device_at(hub, FIRST, N2, hub.enrol(N2)):
        pass


async def test_a_revoked_viewer_is_evicted_and_refused_once_the_list_is_loaded(alone):
    """The hub cannot reload this broker, but it can close the connection."""
    hub, viewer = alone.hub, Device("wall")
    request = CertificateRequest(
        fleet=builders.FLEET, subject="view.wall", key=viewer.tls.public, serial=1
    )
    (result,) = hub.post(builders.signed(request, builders.OPERATOR))[1]
    alone.mosquitto(FIRST)
    hub.until("the hub is connected", lambda: is_connected(hub))
    async with device_at(hub, FIRST, viewer, result["certificate"].encode()) as wall:
        assert hub.ask("DELETE", "/v1/certificates/wall")[0] == 200
        await wall.until(Disconnected)
        (brokers.broker_config_dir(hub, "mosquitto") / "crl.pem").write_bytes(crl(hub))
        alone.kill(FIRST)
        alone.mosquitto(FIRST)
        while "REVOKED" not in (await wall.until(Disconnected)).reason:
            pass


def crl(hub: RealHub) -> bytes:
    """The revocation list, as anybody gets it."""
    with https_connection(hub) as web:
        web.request("GET", "/v1/crl")
        return web.getresponse().read()


@pytest.mark.long
async def test_a_device_whose_answer_was_lost_is_asked_again(alone):
    """A full broker queue drops messages without closing the connection."""
    alone.mosquitto(FIRST)
    alone.hub.until("the hub is connected", lambda: is_connected(alone.hub))
    async with device_at(alone.hub, FIRST, N1, alone.hub.enrol(N1)) as device:
        for _ in range(2):
            assert isinstance((await device.desired())[0], Trust)
        await report_and_wait(device)
