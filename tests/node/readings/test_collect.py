"""The collector follows the revisions of a real agent."""

import asyncio
import time
from types import SimpleNamespace

import msgspec
import pytest

from edge.model import Health
from edge.model.metrics import Collect
from node.functions.subscriptions import SubscriptionFactory
from node.network import permissions
from node.readings.collect import ReadingCollector
from tests.support import agents
from tests.support.agents import agent
from tests.support.broker_site import HOST, eventually, free_port
from tests.support.collecting_device import ListRecorder, deploy, idle_network
from tests.support.loopback_broker import is_listening, mosquitto
from tests.support.mqtt_floods import send
from tests.support.mqtt_packets import publish

folder = agents.folder
__all__ = ["folder"]


def test_malformed_topic_is_refused_while_decoding():
    with pytest.raises(msgspec.ValidationError):
        msgspec.json.decode(b'{"topic":"a/#/b","values":{}}', type=Collect)


def test_edit_of_collect_keeps_the_host_access_of_a_running_probe(folder):
    device = agent(folder)
    probed = deploy(device, 1)
    deploy(device, 2, collect=(Collect("mqtt://broker.lan/+", {"t": "."}),))
    assert permissions.egress_policy(device, probed).has_host_access


async def test_subscription_connects_with_the_rights_of_the_current_revision(folder, tmp_path):
    device = agent(folder)
    port = free_port()
    collect = (Collect(f"mqtt://{HOST}:{port}/+", {"t": "."}),)
    network = idle_network()
    factory = SubscriptionFactory(device, SimpleNamespace(floor=time.time), network)
    readings = []
    collector = ReadingCollector(factory, ListRecorder(readings.append), time.monotonic)
    deploy(device, 1, collect=collect)
    with mosquitto(tmp_path, "allow_anonymous true", port):
        await eventually(lambda: is_listening(port))
        async with asyncio.TaskGroup() as group:
            task = group.create_task(collector.run())
            await asyncio.sleep(0)  # the subscription exists, but has not connected yet
            deploy(device, 2, collect=collect, health=Health(tcp=f"{HOST}:{port}"))
            collector.wake()
            await eventually(lambda: send(port, publish("fridge", b"4")) or bool(readings))
            task.cancel()
    assert readings[0].key == ("web/web.1", "fridge", "t")
