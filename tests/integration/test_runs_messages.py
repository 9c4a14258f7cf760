"""MQTT triggers of functions, with a real Mosquitto."""

import asyncio
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest

from edge.model import MESSAGE_MAX
from edge.services.egress import EgressPolicy
from node.functions.broker_lookup import BrokerAddress
from node.functions.mqtt_trigger import MqttTrigger
from node.runs.inbox import FunctionInbox
from tests.support.broker_site import HOST, eventually, free_port


@pytest.fixture
def port() -> Iterator[int]:
    """The port of a loopback-only broker."""
    port = free_port()
    program = shutil.which("mosquitto") or "/usr/sbin/mosquitto"
    with subprocess.Popen([program, "-p", str(port)]) as broker:
        yield port
        broker.kill()


@asynccontextmanager
async def listening(port: int, inbox: FunctionInbox) -> AsyncIterator[list[str]]:
    """Run a function's MQTT trigger and yield the problems that it reports."""
    problems: list[str] = []
    ear = MqttTrigger(
        client_id="web/web.1 on n1",
        topic="press",
        inbox=inbox,
        locate_broker=lambda: BrokerAddress(HOST, port),
        route=EgressPolicy(has_host_access=True).permitted_endpoint,
        on_message=lambda: None,
        on_problem=problems.append,
    )
    async with asyncio.TaskGroup() as group:
        task = group.create_task(ear.run())
        await eventually(lambda: "" in problems)
        yield problems
        task.cancel()


async def publish(port: int, payload: bytes) -> None:
    """Return when the broker has a message."""
    words = f"mosquitto_pub -h {HOST} -p {port} -t press -q 1 -s".split()
    await asyncio.to_thread(subprocess.run, words, input=payload, check=True)


async def test_oversized_message_is_queued_without_blocking_the_trigger(port, tmp_path):
    inbox = FunctionInbox(tmp_path / "inbox")
    async with listening(port, inbox) as problems:
        await publish(port, bytes(MESSAGE_MAX + 1000))
        await eventually(lambda: inbox.is_message_too_large(1))
        assert not problems[-1]


async def test_broker_session_is_not_reused_after_deletion(port, tmp_path):
    """A restart loses nothing; after a deletion nothing old is run."""
    async with listening(port, FunctionInbox(tmp_path / "inbox")):
        pass
    await publish(port, b"while it was away")
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await eventually(lambda: inbox.first == 1)
    shutil.rmtree(tmp_path / "inbox")
    await publish(port, b"while it was deleted")
    async with listening(port, inbox := FunctionInbox(tmp_path / "inbox")):
        await publish(port, b"new")
        await eventually(lambda: inbox.first == 1)
    assert inbox.read(1).payload == b"new"
