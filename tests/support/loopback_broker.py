"""A plain Mosquitto on loopback, and a function's MQTT trigger that subscribes to it."""

import asyncio
import shutil
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pytest

from edge.model.mqtt_trigger import parse_trigger_url
from edge.services.egress import EgressPolicy
from node.functions.broker_access import BrokerAccess
from node.functions.broker_lookup import BrokerAddress
from node.functions.inbox_sink import InboxSink
from node.functions.mqtt_trigger import MqttTrigger
from node.runs.inbox import FunctionInbox
from tests.support.broker_site import HOST, eventually, free_port
from tests.support.labs import wait

SESSION_LOST = "session lost"


@contextmanager
def mosquitto(folder: Path, config: str, port: int = 0) -> Iterator[int]:
    """Run a loopback-only broker, yield its port, and stop it gracefully."""
    port, path = port or free_port(), folder / "broker.conf"
    path.write_text(f"user root\nlistener {port} {HOST}\n{config}\n")
    program = shutil.which("mosquitto") or "/usr/sbin/mosquitto"
    with subprocess.Popen([program, "-c", path]) as broker:
        try:
            yield port
        finally:
            broker.terminate()


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex((HOST, port)) == 0


@pytest.fixture
def port(tmp_path) -> Iterator[int]:
    """The port of a broker without a login or TLS."""
    with mosquitto(tmp_path, "allow_anonymous true") as port:
        yield port


def payloads(inbox: FunctionInbox) -> list[bytes]:
    return [message.payload for message in map(inbox.read, range(1, 10)) if message]


@asynccontextmanager
async def listening(
    port: int, inbox: FunctionInbox, url: str = "mqtt://broker/press", **access
) -> AsyncIterator[list[str]]:
    """Run a function's MQTT trigger and yield its reports, once it has made the first."""
    problems: list[str] = []
    defaults = {"has_clock": lambda: True, "floor": time.time}
    await asyncio.to_thread(wait, lambda: is_listening(port), "the broker to start")
    trigger = MqttTrigger(
        client_id="web/web.1 on n1",
        access=BrokerAccess(source=parse_trigger_url(url), **defaults | access),
        sink=InboxSink(
            inbox=inbox,
            on_message=lambda: None,
            on_problem=problems.append,
            on_session_lost=lambda: problems.append(SESSION_LOST),
        ),
        locate_broker=lambda: BrokerAddress(HOST, port),
        route=EgressPolicy(has_host_access=True).permitted_endpoint,
        on_problem=problems.append,
    )
    async with asyncio.TaskGroup() as group:
        task = group.create_task(trigger.run())
        await eventually(lambda: bool(problems))
        yield problems
        task.cancel()


async def publish(port: int, payload: bytes, options: str = "") -> None:
    """Return when the broker has a message."""
    words = f"mosquitto_pub -h {HOST} -p {port} -t press -q 1 -s {options}".split()
    await asyncio.to_thread(subprocess.run, words, input=payload, check=True)
