"""Measure the hub's CPU and memory with 1,000 devices, then with 50 wall displays as well.

The hub and its Mosquitto are real. The devices are fakes, in sites of 20. Each runs three workloads
and sends what `edge-node` sends on a LAN: device and workload metrics every minute, a report every
ten minutes, and pings. They enrol one by one. A day of metrics is written to the hub's disk before
it starts, so its memory use matches a hub that has run for a day.

CPU time is reported separately for the hub and the broker. A wall display is a browser connection
to ``/live/wall``, authenticated by the cookie of a guest link.
"""

import argparse
import asyncio
import ssl
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import msgspec

from edge.errors import Unreachable
from edge.telemetry import aggregation, messages
from edge.telemetry.aggregation import MetricsWindow
from edge.tls import Validity
from hub.dashboard import certificate
from hub.dashboard.guest_access import GUEST_COOKIE_NAME
from hub.keys import authority
from hub.telemetry import block, storage
from node.settings import UPLINK_PROFILES
from tests.bench import measure, plan, usage
from tests.bench.measure import Measurement, Report, Target
from tests.support import fake_devices, hubs, registries
from tests.support.fake_devices import FakeDevice, FakeDeviceRunner
from tests.support.hubs import Site

CPU_AT_MOST, MEMORY_AT_MOST, WALLS_AT_MOST = 30.0, 300.0, 10.0
DEVICES_PER_SITE = 20
WORKLOADS = ("", "web/page", "web/till", "web/scale")
HOST = "127.0.0.1"
HOURS = 24
KINDS = 20
"""Number of distinct metric histories; the other devices repeat them."""
SAMPLES = 3  # per message, as in the `lan` profile
PER_CENT = 100
SETTLE_TIME = 30.0
LAN_PROFILE = UPLINK_PROFILES["lan"]
MANIFEST = """
name = "web"

[workload.page]
image = "{image}"
every = "*"

[workload.till]
image = "{image}"
every = "*"

[workload.scale]
image = "{image}"
every = "*"
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=1000)
    parser.add_argument("--walls", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=180.0, help="duration of each phase")


def run_benchmark(args: argparse.Namespace) -> Report:
    """Measure the hub with devices only, then with wall displays too."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.make_folder(Path(folder), "registry")) as registry,
        fake_devices.device_runner() as stage,
    ):
        registry.image("web", "1")
        _create_fleet(site, args.devices)
        stage.has_plans = True
        _enrol(site, stage, args.devices)
        path = site.folder / "web.toml"
        path.write_text(MANIFEST.format(image=f"{registry.name}/web:1"))
        argv = ("deploy", str(path), "--yes", "--timeout", "1s")
        site.edgectl(*argv, code=None)  # the fake devices are slow; the rollout continues
        plan.wait_all_run(site, args.devices * (len(WORKLOADS) - 1))
        sent: Counter[str] = Counter()
        for number, puppet in enumerate(stage.puppets.values()):
            stage.perform(_send_metrics(puppet, Random(number), sent))
            stage.perform(_report(puppet, Random(number)))
        without_walls = _measure_usage(site, sent, args)
        walls = Walls(site.rows("dashboard", "--wall")["url"])
        for number in range(args.walls):
            stage.perform(walls.run_browser(after=number / 5))
        with_walls = _measure_usage(site, sent, args)
        measure.progress(f"{walls.open} wall displays are open and received {walls.heard} bytes")
        return _result(args, without_walls, with_walls)


def _create_fleet(site: Site, devices: int) -> None:
    """Create a fleet and start its hub, with a day of metrics and a dashboard."""
    site.edgectl("fleet", "init", "shop", "--no-passphrase")
    fingerprint = site.init()
    with (site.state / "hub.toml").open("a") as file:
        file.write(f'dashboard = "https://{HOST}:{hubs.free_port()}"\n')
    now = time.time()
    key = authority.generate_key()
    ca = authority.load_ca(authority.create_ca_certificate(key, "walls", now), key)
    window = Validity(not_before=authority.CA_VALID_FROM, not_after=now + 3600.0 * HOURS)
    server_certificate = authority.issue_server_certificate(ca, [HOST], key, window)
    (site.state / certificate.CERTIFICATE_FILE).write_bytes(server_certificate)
    (site.state / certificate.PRIVATE_KEY_FILE).write_bytes(key)
    write_metrics_history(site.state / storage.TELEMETRY_FOLDER, devices, now)
    site.start()
    site.edgectl("hub", "adopt", site.url, "--fingerprint", fingerprint)


def write_metrics_history(folder: Path, devices: int, now: float, workloads=WORKLOADS) -> None:
    """Write a day of metrics in the hub's storage format."""
    folder.mkdir(exist_ok=True)
    for hour in range(block.hour_index(now) - HOURS + 1, block.hour_index(now)):
        kinds = [_hour_block(hour, Random(f"{hour} {kind}"), workloads) for kind in range(KINDS)]
        blocks = {f"n{each}": kinds[each % KINDS] for each in range(1, devices + 1)}
        (folder / str(hour)).write_bytes(msgspec.msgpack.encode(blocks))


def _hour_block(hour: int, rng: Random, workloads: tuple[str, ...]) -> bytes:
    rows: block.UncompressedBlock = {}
    begins_at = hour * block.METRICS_BLOCK_SECONDS
    for at in range(
        begins_at, begins_at + block.METRICS_BLOCK_SECONDS, int(block.RESOLUTION_SECONDS)
    ):
        for workload in workloads:
            prefix = f"{workload}/" if workload else ""
            for key, span in metrics_window(workload, at, rng).series.items():
                block.add_point(rows, prefix + key, at, span)
    return block.compress_block(rows)


def _enrol(site: Site, stage: FakeDeviceRunner, devices: int) -> None:
    for first in range(1, devices + 1, DEVICES_PER_SITE):
        name = f"s{first // DEVICES_PER_SITE + 1}"
        argv = ("token", "create", "--site", name, "--uses", str(DEVICES_PER_SITE))
        join = site.edgectl(*argv).stdout
        for number in range(first, min(first + DEVICES_PER_SITE, devices + 1)):
            _join(stage, f"n{number}", join)
        measure.progress(f"site {name} is enrolled")


def _join(stage: FakeDeviceRunner, name: str, join: str) -> None:
    """Enrol a device, retrying if the request times out on a busy machine."""
    while True:
        with suppress(Unreachable):
            stage.join(name, join)
            return


def metrics_window(workload: str, at: float, rng: Random) -> MetricsWindow:
    """Return a metrics window that ends at ``at``, with as many samples as on a LAN."""
    series: Mapping[str, aggregation.SeriesSummary] = {}
    for _ in range(SAMPLES):
        series = aggregation.add_metrics_sample(series, dict(_values(workload, at, rng)))
    return MetricsWindow(at=at, lasts=LAN_PROFILE.telemetry_every, series=series)


def _values(workload: str, at: float, rng: Random) -> Iterator[tuple[str, float]]:
    yield "cpu_percent", rng.uniform(1.0, 9.0)
    yield "mem_used_bytes", 4096 * rng.randrange(10_000, 10_500)
    for key in ("net_rx_bytes", "net_tx_bytes", "disk_written_bytes"):
        yield key, at * 100 + rng.randrange(10_000)
    if workload:
        yield "restarts", 0.0
        yield "probe_ms", rng.uniform(1.0, 4.0)
        return
    yield "load_1m", rng.uniform(0.0, 1.0)
    yield "mem_total_bytes", 2.0**30
    yield "disk_free_bytes", 2.0**33 - at
    yield "disk_total_bytes", 2.0**34
    yield "inodes_free_percent", 93.125
    yield "temp_c", rng.randrange(48, 52)
    yield "throttled_percent", 0.0
    yield "uptime_s", at
    yield "clock_offset_s", 0.004


async def _send_metrics(puppet: FakeDevice, rng: Random, sent: Counter[str]) -> None:
    """Send metrics periodically, as `node.telemetry.loop` does, and count the messages."""
    await asyncio.sleep(rng.uniform(0.0, LAN_PROFILE.telemetry_every))
    while True:
        for workload in WORKLOADS:
            leaf = (
                f"{messages.WORKLOAD_TOPIC_SUFFIX}/{workload}"
                if workload
                else messages.SYSTEM_TOPIC_SUFFIX
            )
            window = metrics_window(workload, time.time(), rng)
            await puppet.tell(leaf, messages.encode(window))
            sent[workload] += 1
        await asyncio.sleep(LAN_PROFILE.telemetry_every)


async def _report(puppet: FakeDevice, rng: Random) -> None:
    """Send periodic reports even though nothing changes."""
    await asyncio.sleep(rng.uniform(0.0, LAN_PROFILE.report_every))
    while True:
        await puppet.report()
        await asyncio.sleep(LAN_PROFILE.report_every)


class Walls:
    """Browsers that show the wall display and reconnect when disconnected."""

    def __init__(self, link: str) -> None:
        """``link`` is what `edgectl dashboard --wall` printed."""
        self._link = urlsplit(link)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE
        self.open = self.heard = 0

    async def run_browser(self, after: float) -> None:
        """Run one browser, starting after ``after`` seconds."""
        await asyncio.sleep(after)
        while True:
            with suppress(OSError):
                await self._follow()
            await asyncio.sleep(1.0)

    async def _follow(self) -> None:
        port, context = self._link.port, self._context
        reader, writer = await asyncio.open_connection(HOST, port, ssl=context)
        cookie = f"{GUEST_COOKIE_NAME}={self._link.path.rpartition('/')[2]}"
        request = f"GET /live/wall HTTP/1.1\r\nHost: {HOST}\r\nCookie: {cookie}"
        writer.write(f"{request}\r\n\r\n".encode())
        status_line = await reader.readline()
        if b" 200 " not in status_line:
            writer.close()
            return
        self.open += 1
        try:
            while data := await reader.read(65536):
                self.heard += len(data)
        finally:
            self.open -= 1


def _measure_usage(site: Site, sent: Counter[str], args: argparse.Namespace) -> dict[str, float]:
    """Return CPU (% of a core) and memory (MiB) of hub and broker, and the metrics sent.

    On a busy machine the devices fall behind, so metrics sent are given in % of those due.
    """
    assert site.process is not None
    pids = {
        "hub": site.process.pid,
        "broker": min(usage.find_processes("mosquitto", str(site.state))),
    }
    measure.progress("settling")
    time.sleep(SETTLE_TIME)
    began, sent_before = time.monotonic(), sent.total()
    before = {name: usage.cpu([pid]) for name, pid in pids.items()}
    time.sleep(args.seconds)
    took = time.monotonic() - began
    due = args.devices * len(WORKLOADS) * took / LAN_PROFILE.telemetry_every
    cpu = {
        f"{name}, CPU": (usage.cpu([pid]) - before[name]) / took * PER_CENT
        for name, pid in pids.items()
    }
    memory = {f"{name}, memory": usage.memory([pid]).rss for name, pid in pids.items()}
    return {"metrics sent, of those due": (sent.total() - sent_before) / due * PER_CENT} | (
        cpu | memory
    )


def _result(
    args: argparse.Namespace, without_walls: dict[str, float], with_walls: dict[str, float]
) -> Report:
    figures = tuple(
        Measurement(
            what=f"{what}{more}",
            who="tutti",
            unit="MiB" if "memory" in what else "%",
            values=(value,),
        )
        for results, more in ((without_walls, ""), (with_walls, f", {args.walls} wall displays"))
        for what, value in results.items()
    )
    walls = with_walls["hub, CPU"] - without_walls["hub, CPU"]
    targets = (
        ("hub, CPU", without_walls["hub, CPU"], CPU_AT_MOST, "%"),
        ("hub, memory", without_walls["hub, memory"], MEMORY_AT_MOST, "MiB"),
        (f"{args.walls} wall displays, CPU", walls, WALLS_AT_MOST, "%"),
    )
    return Report(
        bench="hub",
        figures=figures,
        targets=tuple(
            Target(what=what, value=value, at_most=limit, unit=unit)
            for what, value, limit, unit in targets
        ),
        notes=(f"{args.devices} devices with {len(WORKLOADS) - 1} workloads each",),
    )
