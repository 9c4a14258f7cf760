"""The subscription of ``collect``, with a real Mosquitto and misbehaving sensors."""

import asyncio
import json
import shutil
import subprocess
import time
from collections import defaultdict
from contextlib import asynccontextmanager, closing, contextmanager

import pytest

from edge.model.metrics import Collect
from edge.model.mqtt_trigger import parse_trigger_url
from edge.services.egress import EgressPolicy
from edge.util.units import MIB
from node.functions.broker_access import BrokerAccess
from node.functions.broker_lookup import BrokerAddress
from node.functions.mqtt_trigger import MqttTrigger
from node.readings import collect_sink
from tests.support import site_broker
from tests.support.broker_site import HOST, eventually, free_port
from tests.support.collecting_device import ListRecorder
from tests.support.loopback_broker import is_listening, mosquitto
from tests.support.mqtt_floods import FLOODS, resident_bytes, send
from tests.support.mqtt_packets import publish

pytestmark = pytest.mark.long
ROUNDS = 15


@asynccontextmanager
async def collecting(port, url="mqtt://broker/z/+", each="", **access):
    """Yield the values by sensor, and the trigger's reports."""
    values = defaultdict(list)
    reports = []

    recorder = ListRecorder(lambda reading: values[reading.key.sensor].append(reading.value))
    source = parse_trigger_url(url)
    trigger = MqttTrigger(
        client_id="collector",
        sink=collect_sink.ReadingSink(
            "a/b.1", Collect(url, {"t": "t"}, each=each), recorder, time.monotonic
        ),
        access=BrokerAccess(source=source, has_clock=lambda: True, floor=time.time, **access),
        locate_broker=lambda: BrokerAddress(HOST, port),
        route=EgressPolicy(has_host_access=True).permitted_endpoint,
        on_problem=reports.append,
        allows_mqtt311=True,
    )
    async with asyncio.TaskGroup() as group:
        task = group.create_task(trigger.run())
        await eventually(lambda: bool(reports))
        yield values, reports
        task.cancel()


@pytest.mark.parametrize("scheme", ["mqtt", "mqtts"])
@pytest.mark.parametrize("kind", FLOODS)
async def test_flood_costs_other_sensors_nothing(tmp_path, kind, scheme):
    flood = FLOODS[kind]()
    tls_port = free_port()
    secure = site_broker.write_credentials(tmp_path, str(tmp_path))
    access = {
        "username": site_broker.USER,
        "read_password": site_broker.PASSWORD.encode,
        "ca_pem": (tmp_path / "ca.pem").read_text(),
    }
    with mosquitto(tmp_path, f"allow_anonymous true\nlistener {tls_port} {HOST}\n{secure}") as port:
        await eventually(lambda: is_listening(tls_port))
        url = f"{scheme}://broker/z/+"
        used_port = tls_port if scheme == "mqtts" else port
        async with collecting(used_port, url, **access) as (values, reports):
            send(port, publish("z/fridge", b'{"t":0}'))
            await eventually(lambda: bool(values))
            before = resident_bytes()
            for number in range(1, ROUNDS):
                reading = publish("z/fridge", b'{"t":%d}' % number)
                await asyncio.to_thread(send, port, *flood, reading)
            await eventually(lambda: ROUNDS - 1 in values["fridge"])
            assert values["fridge"] == list(range(ROUNDS))
            assert resident_bytes() - before < 8 * MIB
            assert reports == [""]


async def test_burst_ends_with_its_last_value_and_nothing_old_is_replayed(tmp_path):
    with mosquitto(tmp_path, "allow_anonymous true") as port:
        await eventually(lambda: is_listening(port))
        async with collecting(port):
            pass
        send(port, publish("z/old", b'{"t":1}', retain=True))
        async with collecting(port) as (values, _):
            others = [publish(f"z/{number}", b'{"t":1}') for number in range(400)]
            send(port, *others, *(publish("z/door", b'{"t":%d}' % n) for n in range(100)))
            await eventually(lambda: values["door"][-1:] == [99])
            assert values.keys() == {"door", *map(str, range(400))}


async def test_subscription_returns_after_a_broker_restart(tmp_path):
    port = free_port()
    async with collecting(port) as (values, reports):
        for sensor in ("first", "second"):
            with mosquitto(tmp_path, "allow_anonymous true", port):
                await eventually(lambda: not reports[-1])
                send(port, publish(f"z/{sensor}", b'{"t":1}'))
                await eventually(lambda sensor=sensor: sensor in values)
            await eventually(lambda: bool(reports[-1]))


@contextmanager
def nats(folder):
    """Run NATS, which speaks only MQTT 3.1.1, and yield its port."""
    port = free_port()
    (folder / "nats.conf").write_text(
        f'server_name: old, listen: "{HOST}:{free_port()}", max_payload: 8MB\n'
        f'jetstream {{store_dir: "{folder}"}}\nmqtt {{listen: "{HOST}:{port}"}}\n'
    )
    program = shutil.which("nats-server") or "/usr/sbin/nats-server"
    with subprocess.Popen((program, "-c", folder / "nats.conf")) as broker:
        try:
            yield port
        finally:
            broker.kill()


@pytest.mark.parametrize("qos", ["0", "1"])
@pytest.mark.parametrize("broker", [nats, lambda at: mosquitto(at, "allow_anonymous true")])
async def test_oversized_list_costs_no_other_message_in_either_version(tmp_path, broker, qos):
    def publish_list(topic, count):
        command = ("mosquitto_pub", "-h", HOST, "-p", str(port), "-q", qos, "-t", topic, "-s")
        subprocess.run(command, input=json.dumps([{"t": 1}] * count).encode(), check=True)

    with broker(tmp_path) as port:
        await eventually(lambda: is_listening(port))
        async with collecting(port, each="*") as (values, reports):
            for topic, count in (("z/first", 1), ("z/huge", 200_000), ("z/last", 1)):
                await asyncio.to_thread(publish_list, topic, count)
            await eventually(lambda: "last/0" in values)
            assert (values.keys(), reports) == ({"first/0", "last/0"}, [""])


async def test_burst_behind_a_long_list_is_not_lost(tmp_path):
    with mosquitto(tmp_path, "allow_anonymous true") as port:
        await eventually(lambda: is_listening(port))
        async with collecting(port, each="*") as (values, _):
            long_list = publish("z/list", json.dumps([{"t": 1}] * 4000).encode())
            send(port, long_list, *(publish(f"z/{n}", b'[{"t":1}]') for n in range(400)))
            await eventually(lambda: len(values) == 4400)


async def test_broker_that_closes_the_connection_on_mqtt_5_gets_the_older_version(tmp_path):
    async def relay(reader, writer):
        with closing(writer):
            while data := await reader.read(4096):
                writer.write(data)

    async def serve(reader, writer):
        connect = await reader.read(4096)
        if b"MQTT\x05" in connect:
            writer.close()
            return
        upstream_reader, upstream = await asyncio.open_connection(HOST, port)
        upstream.write(connect)
        await asyncio.gather(relay(reader, upstream), relay(upstream_reader, writer))

    with mosquitto(tmp_path, "allow_anonymous true") as port:
        await eventually(lambda: is_listening(port))
        async with (
            await asyncio.start_server(serve, HOST) as front,
            collecting(front.sockets[0].getsockname()[1]) as (values, _),
        ):
            send(port, publish("z/fridge", b'{"t":4}'))
            await eventually(lambda: values == {"fridge": [4]})
