"""Measure deploy latency while a device uploads a week of metrics over a slow link.

The broker and the device's hub connection and telemetry code are real. All traffic between them
passes through a proxy that limits the bit rate in each direction. At random intervals, the hub side
signs a new revision and its assignment, and waits for the report that confirms it. This runs first
with an idle device, then while it drains its metrics backlog. No container is created, because that
would hide the effect of the link.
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
from tests.bench.measure import BenchFailed, Measurement, Report, Target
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

LIMIT = 2.0
BITS, SLICE = 8, 1400  # bytes sent at once: one packet
NODE = names.NodeName("n1")
PAUSE_RANGE = (0.2, 2.0)
"""Seconds between a report and the next revision."""
WORKLOADS = ("", "web/a", "web/b")
RESPONSE_TIMEOUT = 60.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--bits", type=float, default=64_000.0, help="bits per second")
    parser.add_argument("--orders", type=int, default=100)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Measure without a backlog, then with one."""
    results = []
    for is_full in (False, True):
        with tempfile.TemporaryDirectory(prefix="tb-") as folder:
            results.append(asyncio.run(_orders(Path(folder), args, is_full=is_full)))
    idle, draining = (
        Measurement(what=what, who="tutti", unit="s", values=values)
        for what, values in zip(("idle", "draining"), results, strict=True)
    )
    return Report(
        bench="drain",
        figures=(idle, draining),
        targets=(
            Target(
                what="order → report while the backlog drains, p99",
                value=draining.percentile(0.99),
                at_most=LIMIT,
                unit="s",
            ),
        ),
        notes=(f"link speed: {args.bits / 1000:g} kbit/s each way",),
    )


async def _orders(folder: Path, args: argparse.Namespace, *, is_full: bool) -> tuple[float, ...]:
    site, port = BrokerSite(folder), free_port()
    end = max(time.time(), builders.NOW) + DAY  # a device takes the time from its documents
    site.window = replace(site.window, not_after=end)
    reports = topics.report(FLEET, NODE)
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub()), reports) as hub,
        _throttled_proxy(port, site.port, args.bits),
        links.linked(site, port) as link,
        asyncio.TaskGroup() as group,
    ):
        telemetry = _telemetry(link, folder / "n1", is_full=is_full)
        tasks = [group.create_task(task) for task in (_report(link), telemetry.run())]
        if is_full:
            measure.progress("waiting for the backlog upload to start")
            await _wait_draining(telemetry)
        backlog_size = len(telemetry.buffered)
        took = await _deploy(hub, args.orders)
        measure.progress(
            f"sent {backlog_size - len(telemetry.buffered)} of {backlog_size} backlog windows"
        )
        if is_full and not telemetry.buffered:
            raise BenchFailed("the backlog was empty before the last order: lower --orders")
        for task in tasks:
            task.cancel()
    return tuple(took)


async def _deploy(hub: MqttClient, orders: int) -> list[float]:
    """Publish one revision after another; return how long each took to be confirmed."""
    rng, took = Random(3), []
    for number in range(1, orders + 1):
        await asyncio.sleep(rng.uniform(*PAUSE_RANGE))
        replica = builders.place("web/web.1", number)
        order = builders.signed(builders.assignment(N1, number, replicas=(replica,)))
        bundle = envelope.bundle([builders.signed(builders.deployment(version=number)), order])
        began = time.monotonic()
        await hub.publish(topics.desired(FLEET, NODE), bundle, retain=True)
        async with asyncio.timeout(RESPONSE_TIMEOUT):
            while not _confirms_revision(await messages(hub, 1), number):
                pass
        took.append(time.monotonic() - began)
    return took


def _confirms_revision(received: list[tuple[str, bytes]], version: int) -> bool:
    """Return whether the report shows that the device has this revision."""
    report, _ = builders.decode_unverified(received[0][1])
    held = {each.stream: each.version for each in report.held}
    return held.get("deployment/web") == version


async def _report(link: HubConnection) -> None:
    """Send a report whenever one is due, as the daemon does."""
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
    series = aggregation.add_metrics_sample({}, values)
    if is_full:
        entries = [
            BacklogEntry(
                name,
                aggregation.window_from_sample(values, number * loop.BACKLOG_WRITE_INTERVAL, 900.0),
            )
            for number in range(1000)
            for name in WORKLOADS
        ]
        backlog_file.replace(
            folder / backlog_file.BACKLOG_FILE,
            backlog.downsample(tuple(entries), loop.BACKLOG_MAX_BYTES),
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
async def _throttled_proxy(port: int, target: int, bits: float) -> AsyncIterator[None]:
    """Forward connections from ``port`` to ``target`` at ``bits`` per second each way."""

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(SLICE):
            await asyncio.sleep(len(data) * BITS / bits)
            writer.write(data)
            await writer.drain()
        writer.close()

    async def join(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection(HOST, target)
        with suppress(asyncio.CancelledError):  # at shutdown; the server would log an error
            await asyncio.gather(carry(reader, far_writer), carry(far_reader, writer))

    async with await asyncio.start_server(join, HOST, port):
        yield
