"""Orders to a device that has a week of figures to tell, over a slow line.

A real broker, and a device's real link and telemetry; all bytes between them pass a
line of so many bits a second each way. The hub's side signs a new version of a
deployment now and then, with the assignment, and waits for the report that names it.
First the device has nothing else to do, then it tells what it kept. No container is
made: that would hide what the line does.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random

from msgspec.structs import replace

from edge import envelope, names, topics
from edge.mqtt.client import MqttClient
from edge.telemetry import aggregation
from node.desired.report import build_report
from node.telemetry import backlog, backlog_file, loop
from node.telemetry.backlog import BacklogEntry
from node.telemetry.loop import MetricsReporter
from node.uplink.hub_connection import HubConnection
from tests.bench import measure
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support import builders, links
from tests.support.broker_site import (
    DAY,
    FLEET,
    HOST,
    BrokerSite,
    free_port,
    messages,
    online,
    running,
)
from tests.support.links import N1

AT_MOST = 2.0
BITS, SLICE = 8, 1400  # bytes that leave at once: a packet
NODE = names.NodeName("n1")
REST = (0.2, 2.0)
"""Seconds between an answer and the next order."""
WORKLOADS = ("", "web/a", "web/b")
PATIENCE = 60.0


def options(parser: argparse.ArgumentParser) -> None:
    """Say how slow, and how often."""
    parser.add_argument("--bits", type=float, default=64_000.0, help="a second")
    parser.add_argument("--orders", type=int, default=100)


def measured(chosen: argparse.Namespace) -> Report:
    """Measure without a backlog, then with one."""
    found = []
    for is_full in (False, True):
        with tempfile.TemporaryDirectory(prefix="tb-") as folder:
            found.append(asyncio.run(_orders(Path(folder), chosen, is_full=is_full)))
    alone, draining = (
        Figure(what=what, who="tutti", unit="s", values=values)
        for what, values in zip(("idle", "draining"), found, strict=True)
    )
    return Report(
        bench="drain",
        figures=(alone, draining),
        targets=(
            Target(
                what="order → report while it drains, p99",
                value=draining.percentile(0.99),
                at_most=AT_MOST,
                unit="s",
            ),
        ),
        notes=(f"a line of {chosen.bits / 1000:g} kbit/s each way",),
    )


async def _orders(folder: Path, chosen: argparse.Namespace, *, is_full: bool) -> tuple[float, ...]:
    site, port = BrokerSite(folder), free_port()
    end = max(time.time(), builders.NOW) + DAY  # a device goes by its documents' time
    site.window = replace(site.window, not_after=end)
    reports = topics.report(FLEET, NODE)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), reports) as hub,
        _line(port, site.port, chosen.bits),
        links.linked(site, port) as link,
        asyncio.TaskGroup() as group,
    ):
        telemetry = _telemetry(link, folder / "n1", is_full=is_full)
        tasks = [group.create_task(each) for each in (_report(link), telemetry.run())]
        if is_full:
            measure.progress("waiting until the device tells of its past")
            await _wait_draining(telemetry)
        held = len(telemetry.buffered)
        took = await _deploy(hub, chosen.orders)
        measure.progress(f"told {held - len(telemetry.buffered)} stretches, of {held}")
        if is_full and not telemetry.buffered:
            raise BenchFailed("the past was told before the last order: ask for fewer")
        for each in tasks:
            each.cancel()
    return tuple(took)


async def _deploy(hub: MqttClient, orders: int) -> list[float]:
    """Sign one version after the other; return how long each took to be confirmed."""
    rng, took = Random(3), []
    for number in range(1, orders + 1):
        await asyncio.sleep(rng.uniform(*REST))
        place = builders.place("web/web.1", number)
        order = builders.signed(builders.assignment(N1, number, replicas=(place,)))
        bundle = envelope.bundle([builders.signed(builders.deployment(version=number)), order])
        began = time.monotonic()
        await hub.publish(topics.desired(FLEET, NODE), bundle, retain=True)
        async with asyncio.timeout(PATIENCE):
            while not _names(await messages(hub, 1), number):
                pass
        took.append(time.monotonic() - began)
    return took


def _names(heard: list[tuple[str, bytes]], version: int) -> bool:
    """Whether a report says that its device holds this version."""
    report, _ = builders.opened(heard[0][1])
    held = {each.stream: each.version for each in report.held}
    return held.get("deployment/web") == version


async def _report(link: HubConnection) -> None:
    """Report whenever there is news, as the daemon does."""
    seq = 0
    while True:
        await link.report_due.wait()
        link.report_due.clear()
        seq += 1
        report = build_report(
            link.agent, counter=(1, seq), instance="bench", address=HOST, replicas=()
        )
        await link.send_report(report)


def _telemetry(link: HubConnection, folder: Path, *, is_full: bool) -> MetricsReporter:
    values = {
        "cpu_percent": 12.5,
        "mem_used_bytes": 123_456_789.0,
        "net_rx_bytes": 1e9,
        "net_tx_bytes": 1e9,
        "disk_written_bytes": 1e9,
        "temp_c": 51.2,
    }
    series = aggregation.add_reading({}, values)
    if is_full:
        kept = [
            BacklogEntry(
                name, aggregation.window_from_sample(values, number * loop.BACKLOG_WINDOW, 900.0)
            )
            for number in range(1000)
            for name in WORKLOADS
        ]
        backlog_file.replace(
            folder / backlog_file.FILE, backlog.downsample(tuple(kept), loop.BACKLOG_MAX)
        )
    return MetricsReporter(
        profile=link.profile,
        folder=folder,
        measure=lambda _: dict.fromkeys(WORKLOADS, series),
        send=link.send_telemetry,
        is_connected=lambda: link.is_connected,
        clock=time.monotonic,
        wall=time.time,
    )


async def _wait_draining(telemetry: MetricsReporter) -> None:
    while not telemetry.buffered:  # noqa: ASYNC110 - it sets no event
        await asyncio.sleep(0.1)
    full = len(telemetry.buffered)
    while len(telemetry.buffered) == full:  # noqa: ASYNC110
        await asyncio.sleep(0.1)


@asynccontextmanager
async def _line(port: int, target: int, bits: float) -> AsyncIterator[None]:
    """Pass on what comes to a port, each way at so many bits a second."""

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(SLICE):
            await asyncio.sleep(len(data) * BITS / bits)
            writer.write(data)
            await writer.drain()
        writer.close()

    async def join(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection(HOST, target)
        with suppress(asyncio.CancelledError):  # the end; the server would complain
            await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer))

    async with await asyncio.start_server(join, HOST, port):
        yield
