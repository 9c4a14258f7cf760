"""A real hub at brokers that are not its own: Mosquitto, and a cluster of ejabberds."""

import signal
import time
from collections.abc import Iterator

import pytest

from edge.documents import Trust
from edge.mqtt.events import Connected, Message
from hub.broker.products.ejabberd import SILENT_FOR
from tests.support import brokers
from tests.support.brokers import FIRST, SECOND, Machines, device_at
from tests.support.builders import Device
from tests.support.real_hub import Probe, RealHub, deployment, nodes

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def cluster(tmp_path) -> Iterator[Machines]:
    """Two machines; the hub is at the first."""
    with brokers.hub_of(tmp_path, FIRST, SECOND) as hub, Machines(hub) as machines:
        machines.ejabberd(FIRST)
        hub.until("the hub is connected", lambda: is_connected(hub))
        machines.ejabberd(SECOND)
        yield machines


def is_connected(hub: RealHub) -> bool:
    """Whether the hub's last word about its broker is a good one."""
    events = hub.ask("GET", "/v1/events")[1]["events"]
    return [e["kind"] for e in events if e["subject"] == "broker"][-1:] == ["connected"]


async def asked_to_report(device: Probe) -> None:
    """Wait for what makes a real device report."""
    while True:
        message = await device.until(Message)
        if message.topic.endswith("/wanted") and not message.payload:
            return


async def is_heard(device: Probe) -> None:
    """Report when asked, and wait until the hub has it."""
    await asked_to_report(device)
    await device.report()
    hub, name = device.hub, device.device.name
    hub.until(f"{name} reports", lambda: nodes(hub)[name] == "ready")


async def test_a_cluster_serves_at_either_machine_and_without_one(cluster):
    """The second keeps nothing of what the hub published at the first."""
    hub = cluster.hub
    certificate = hub.enrol(N1)
    async with device_at(hub, FIRST, N1, certificate) as early:
        await is_heard(early)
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
async def test_machines_find_each_other_after_any_end(cluster):
    """One killed, then both; then one is frozen until the other has given it up."""
    hub = cluster.hub
    for count, lost in enumerate(((FIRST,), (FIRST, SECOND))):
        for address in lost:
            cluster.kill(address)
        cluster.ejabberd(*lost)
        await both_serve(hub, f"killed-{count}")
    async with device_at(hub, SECOND, N2, hub.enrol(N2)) as witness:
        cluster.running[FIRST].send_signal(signal.SIGSTOP)
        time.sleep(2 * SILENT_FOR)
        cluster.running[FIRST].send_signal(signal.SIGCONT)
        await witness.until(Connected)
    await both_serve(hub, "thawed")


async def both_serve(hub: RealHub, name: str) -> None:
    """A new device at each machine hears the hub, and is heard."""
    for address in (FIRST, SECOND):
        device = Device(f"{name}-{address[-1]}")
        async with device_at(hub, address, device, hub.enrol(device)) as new:
            await is_heard(new)
