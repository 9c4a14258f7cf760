"""``collect`` through restarts, a new password and a broker that moves, with a real Mosquitto."""

import asyncio
import shutil
import subprocess
import time
import uuid
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge.model import Run
from edge.model.metrics import Collect
from node.functions.broker_lookup import BrokerAddress
from node.functions.inbox_sink import InboxSink
from node.functions.subscriptions import SubscriptionFactory
from node.functions.triggers import FunctionTriggers
from node.runs.inbox import FunctionInbox
from tests.support import agents, loopback_broker
from tests.support.agents import agent
from tests.support.broker_site import HOST, eventually, free_port
from tests.support.collecting_device import CollectingDevice, deploy, idle_network
from tests.support.loopback_broker import is_listening, mosquitto

port = loopback_broker.port
folder = agents.folder
__all__ = ["folder", "port"]
pytestmark = pytest.mark.long


async def publish(port, topic, *values, options="-q 1"):
    words = f"mosquitto_pub -h {HOST} -p {port} -t {topic} -l {options}".split()
    lines = "".join(f"{each}\n" for each in values).encode()
    await asyncio.to_thread(subprocess.run, words, input=lines, check=True)


async def catch_up(device, port):
    """Return when the device has subscribed, and has handled all earlier messages."""
    await eventually(lambda: is_listening(port))
    marker = uuid.uuid4().hex
    async with asyncio.timeout(15):
        while not device.values.pop(marker, None):
            await publish(port, marker, 1, options="")


def collect_from(folder, port, **login):
    entry = Collect(f"mqtt://{HOST}:{port}/+", {"t": "."}, **login)
    deploy(agent(folder), 1, collect=(entry,), secrets={"pw": "/pw"} if login else {})


@asynccontextmanager
async def subscribed(folder, port):
    async with CollectingDevice(folder).running() as device:
        await catch_up(device, port)
        yield device
        await catch_up(device, port)


async def test_messages_from_a_daemon_restart_are_recorded_in_order(folder, port):
    collect_from(folder, port)
    async with subscribed(folder, port):
        pass
    await publish(port, "door", *range(900))
    async with subscribed(folder, port) as device:
        assert device.values["door"] == list(range(900))


async def test_a_device_that_joined_under_other_root_keys_resumes_the_session(folder, port):
    collect_from(folder, port)
    async with subscribed(folder, port):
        pass
    await publish(port, "door", 1)
    standby = CollectingDevice(folder)
    standby.agent.ledger.anchor = "sha256:" + "0" * 64
    async with standby.running():
        await catch_up(standby, port)
    assert standby.values["door"] == [1]


async def test_retained_state_survives_an_overflow_of_the_brokers_queue(folder, port):
    collect_from(folder, port)
    async with subscribed(folder, port):
        await publish(port, "leak", "OFF")
    await publish(port, "loud", *range(3000))
    await publish(port, "leak", "ON", options="-q 1 -r")
    async with subscribed(folder, port) as device:
        assert device.values["leak"] == [1]


@pytest.mark.parametrize("gap", ["crash", "reboot"])
async def test_retained_message_counts_only_if_it_changes_a_known_series(folder, port, gap):
    collect_from(folder, port)
    async with subscribed(folder, port) as device:
        for sensor in ("same", "changed"):
            await publish(port, sensor, "OFF", options="-r")
    if gap == "reboot":
        device.readings.close()
        shutil.rmtree(folder / "run")
    for sensor in ("changed", "unknown"):
        await publish(port, sensor, "ON", options="-r")
    for expected in ([1], []):
        async with subscribed(folder, port) as device:
            assert [device.values[e] for e in ("same", "changed", "unknown")] == [[], expected, []]


async def test_qos_1_flood_is_limited_and_costs_other_sensors_nothing(folder, port):
    collect_from(folder, port)
    async with subscribed(folder, port) as device:
        flood = publish(port, "loud", *range(40_000))
        async with asyncio.TaskGroup() as group:
            group.create_task(flood)
            for number in range(10):
                await publish(port, "fridge", number)
        await eventually(lambda: 39_999 in device.values["loud"])
    assert device.values["fridge"] == list(range(10))
    assert len(device.values["loud"]) < 20_000


def broker_with_login(folder, port, password):
    subprocess.run(["mosquitto_passwd", "-c", "-b", folder / "users", "me", password], check=True)
    return mosquitto(folder, f"allow_anonymous true\npassword_file {folder}/users", port)


async def test_readings_continue_until_the_broker_loads_a_rotated_password(folder):
    port = free_port()
    collect_from(folder, port, username="me", password_secret="pw")
    CollectingDevice(folder).set_secret("web/pw", b"old", 1)
    with broker_with_login(folder, port, "old"):
        async with subscribed(folder, port) as device:
            device.set_secret("web/pw", b"new", 2)
        async with subscribed(folder, port) as device:
            assert "collect-password" in device.problems()
    with broker_with_login(folder, port, "new"):
        async with subscribed(folder, port) as device:
            assert "collect-password" not in device.problems()
    with broker_with_login(folder, port, "old"):
        async with CollectingDevice(folder).running() as device:
            await eventually(lambda: "collect-failed" in device.problems())

    (stored,) = (folder / "broker-passwords").iterdir()
    deploy(device.agent, 2)
    changed = asyncio.Event()
    triggers = FunctionTriggers(agent=device.agent, runs=None, traffic=None, changed=changed)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(triggers.run())
        await eventually(lambda: changed.set() or not stored.exists())
        task.cancel()


async def test_device_that_never_logged_in_has_the_previous_password(folder):
    port = free_port()
    collect_from(folder, port, username="me", password_secret="pw")
    standby = CollectingDevice(folder)
    changed = asyncio.Event()
    triggers = FunctionTriggers(agent=standby.agent, runs=None, traffic=None, changed=changed)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(triggers.run())
        for version, value in enumerate((b"ancient", b"old", b"typo", b"new"), 8):
            await eventually(lambda: not changed.is_set())
            await asyncio.sleep(0)
            standby.set_secret("web/pw", value, version)
            changed.set()
        await eventually(lambda: not changed.is_set())
        task.cancel()
    with broker_with_login(folder, port, "ancient"):
        async with CollectingDevice(folder).running() as device:
            await eventually(lambda: "collect-failed" in device.problems())
    for password in ("old", "new"):
        with broker_with_login(folder, port, password):
            async with subscribed(folder, port) as device:
                assert ("collect-password" in device.problems()) == (password == "old")
    assert len(list((folder / "broker-passwords").iterdir())) == 1


async def test_function_receives_from_both_containers_of_an_updated_broker(folder, port):
    device = agent(folder)
    run = Run(topic=f"mqtt://{HOST}/press")
    network = idle_network()
    refreshes = asyncio.Queue()
    network.wait_for_routes = refreshes.get
    network.is_draining = lambda _: True
    inbox = FunctionInbox(folder / "inbox")
    reports = []
    sink = InboxSink(inbox=inbox, on_message=list, on_problem=str, on_session_lost=list)
    factory = SubscriptionFactory(device, SimpleNamespace(floor=time.time), network)
    trigger = factory.create(deploy(device, 1), run, sink, reports.append)
    ports = [port]
    trigger = replace(trigger, locate_broker=lambda: BrokerAddress(HOST, ports[-1]))
    await eventually(lambda: is_listening(port))
    with mosquitto(folder, "allow_anonymous true") as new_port:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(trigger.run())
            await eventually(lambda: "" in reports)
            ports.append(new_port)
            refreshes.put_nowait(None)
            await eventually(lambda: reports.count("") == 2)
            await loopback_broker.publish(port, b"old")
            await loopback_broker.publish(new_port, b"new")
            await eventually(lambda: sorted(loopback_broker.payloads(inbox)) == [b"new", b"old"])
            task.cancel()


@asynccontextmanager
async def refusing_broker(answer):
    """Yield the port, and the time and client ID of each connection."""
    attempts = []

    async def refuse(reader, writer):
        if packet := await reader.read(200):
            attempts.append((time.monotonic(), packet[15 + packet[12] :]))
            writer.write(answer)
        writer.close()

    async with await asyncio.start_server(refuse, HOST, 0) as server:
        yield server.sockets[0].getsockname()[1], attempts


@pytest.mark.parametrize("answer", [b"", b"\x20\x02\x00\x01"], ids=["closes", "lacks-mqtt5"])
async def test_failing_external_broker_is_tried_less_and_less(folder, answer):
    async with refusing_broker(answer) as (port, attempts):
        collect_from(folder, port)
        async with CollectingDevice(folder).running():
            await eventually(lambda: len(attempts) >= 5)
    assert attempts[4][0] - attempts[3][0] >= 2  # each attempt tries MQTT 5, and then 3.1.1


@pytest.mark.parametrize("subscriber", ["collect", "function"])
async def test_strict_broker_gets_a_client_id_that_it_must_accept(folder, subscriber):
    async with refusing_broker(b"\x20\x03\x00\x85\x00") as (port, attempts):
        collect_from(folder, port)
        function = loopback_broker.listening(port, FunctionInbox(folder / "inbox"))
        async with function if subscriber == "function" else CollectingDevice(folder).running():
            await eventually(lambda: len(attempts) >= 2)
    client_id = attempts[1][1]
    assert client_id.isalnum()
    assert len(client_id) <= 23


async def test_oversized_message_blocks_neither_the_session_nor_retained_messages(folder, port):
    collect_from(folder, port)
    async with subscribed(folder, port):
        await publish(port, "leak", "OFF")
    await publish(port, "devices", "x" * 100_000, options="-q 1 -r")
    await publish(port, "leak", "ON", options="-r")
    await publish(port, "door", 1)
    async with subscribed(folder, port) as device:
        await publish(port, "devices", "x" * 100_000)
        await publish(port, "door", 0)
    assert (device.values["leak"], device.values["door"]) == ([1], [1, 0])
