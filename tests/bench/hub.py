"""What a thousand devices cost their hub, and then fifty screens that show the fleet.

A real hub with its Mosquitto. The devices are puppets, in sites of twenty; each runs
three workloads and says what `edge-node` says on a LAN: figures of itself and of each
workload every minute, a report every ten minutes, pings. They enrol one by one. A day
of their figures is on the hub's disk before it starts, so its memory is that of a hub
that has run for a day.

Processor time is that of the hub's process; the broker's is told beside it. The walls
are browsers' connections to ``/live/wall``, by a link and its cookie.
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
from hub.dashboard.guest_access import COOKIE
from hub.keys import authority
from hub.telemetry import block, storage
from node.settings import UPLINK_PROFILES
from tests.bench import measure, plan, usage
from tests.bench.measure import Figure, Report, Target
from tests.support import hubs, puppets, registries
from tests.support.hubs import Site
from tests.support.puppets import Puppet, Stage

CPU_AT_MOST, MEMORY_AT_MOST, WALLS_AT_MOST = 30.0, 300.0, 10.0
AT_EACH_SITE = 20
WORKLOADS = ("", "web/page", "web/till", "web/scale")
HOST = "127.0.0.1"
HOURS = 24
KINDS = 20
"""Devices whose day is not like another's; the rest repeat them."""
SAMPLES = 3  # in a message, as at `lan`
PER_CENT = 100
SETTLE_FOR = 30.0
PACE = UPLINK_PROFILES["lan"]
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


def options(parser: argparse.ArgumentParser) -> None:
    """Say how large, and how long."""
    parser.add_argument("--devices", type=int, default=1000)
    parser.add_argument("--walls", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=180.0, help="of each part")


def measured(chosen: argparse.Namespace) -> Report:
    """Watch the hub with the devices alone, then with the walls."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.folder_in(Path(folder), "registry")) as registry,
        puppets.stage() as stage,
    ):
        registry.image("web", "1")
        _found(site, chosen.devices)
        stage.has_plans = True
        _enrol(site, stage, chosen.devices)
        path = site.folder / "web.toml"
        path.write_text(MANIFEST.format(image=f"{registry.name}/web:1"))
        words = ("deploy", str(path), "--yes", "--timeout", "1s")
        site.edgectl(*words, code=None)  # it goes on; the puppets are slow
        plan.wait_all_run(site, chosen.devices * (len(WORKLOADS) - 1))
        said: Counter[str] = Counter()
        for number, puppet in enumerate(stage.puppets.values()):
            stage.perform(_measure(puppet, Random(number), said))
            stage.perform(_report(puppet, Random(number)))
        alone = _watch(site, said, chosen)
        walls = Walls(site.rows("dashboard", "--wall")["url"])
        for number in range(chosen.walls):
            stage.perform(walls.look(after=number / 5))
        shown = _watch(site, said, chosen)
        measure.progress(f"{walls.open} walls are shown, and heard {walls.heard} bytes")
        return _result(chosen, alone, shown)


def _found(site: Site, devices: int) -> None:
    """Found a fleet and start its hub, which has a day of figures and a dashboard."""
    site.edgectl("fleet", "init", "shop", "--no-passphrase")
    proof = site.init()
    with (site.state / "hub.toml").open("a") as file:
        file.write(f'dashboard = "https://{HOST}:{hubs.free_port()}"\n')
    now = time.time()
    key = authority.generate_key()
    ca = authority.load(authority.create(key, "walls", now), key)
    window = Validity(not_before=authority.EPOCH, not_after=now + 3600.0 * HOURS)
    shown = authority.issue_server(ca, [HOST], key, window)
    (site.state / certificate.CERTIFICATE).write_bytes(shown)
    (site.state / certificate.KEY).write_bytes(key)
    remember(site.state / storage.FOLDER, devices, now)
    site.start()
    site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)


def remember(folder: Path, devices: int, now: float, whose=WORKLOADS) -> None:
    """Write a day of figures as the hub keeps it."""
    folder.mkdir(exist_ok=True)
    for hour in range(block.hour_index(now) - HOURS + 1, block.hour_index(now)):
        kinds = [_hour(hour, Random(f"{hour} {kind}"), whose) for kind in range(KINDS)]
        kept = {f"n{each}": kinds[each % KINDS] for each in range(1, devices + 1)}
        (folder / str(hour)).write_bytes(msgspec.msgpack.encode(kept))


def _hour(hour: int, rng: Random, whose: tuple[str, ...]) -> bytes:
    rows: block.OpenBlock = {}
    begins_at = hour * block.BLOCK_SECONDS
    for at in range(begins_at, begins_at + block.BLOCK_SECONDS, int(block.POINT_SECONDS)):
        for workload in whose:
            front = f"{workload}/" if workload else ""
            for key, span in figures_until(workload, at, rng).series.items():
                block.add_point(rows, front + key, at, span)
    return block.pack(rows)


def _enrol(site: Site, stage: Stage, devices: int) -> None:
    for first in range(1, devices + 1, AT_EACH_SITE):
        name = f"s{first // AT_EACH_SITE + 1}"
        words = ("token", "create", "--site", name, "--uses", str(AT_EACH_SITE))
        join = site.edgectl(*words).stdout
        for number in range(first, min(first + AT_EACH_SITE, devices + 1)):
            _join(stage, f"n{number}", join)
        measure.progress(f"site {name} is enrolled")


def _join(stage: Stage, name: str, join: str) -> None:
    """Enrol a device, which asks again when a busy machine keeps it waiting."""
    while True:
        with suppress(Unreachable):
            stage.join(name, join)
            return


def figures_until(workload: str, at: float, rng: Random) -> MetricsWindow:
    """Return what was measured until a moment, in as many samples as on a LAN."""
    series: Mapping[str, aggregation.SeriesSummary] = {}
    for _ in range(SAMPLES):
        series = aggregation.add_reading(series, dict(_values(workload, at, rng)))
    return MetricsWindow(at=at, lasts=PACE.telemetry_every, series=series)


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


async def _measure(puppet: Puppet, rng: Random, said: Counter[str]) -> None:
    """Tell figures again and again, as `node.telemetry.loop` does; count them."""
    await asyncio.sleep(rng.uniform(0.0, PACE.telemetry_every))
    while True:
        for each in WORKLOADS:
            leaf = f"{messages.WORKLOAD_LEAF}/{each}" if each else messages.SYSTEM_LEAF
            told = figures_until(each, time.time(), rng)
            await puppet.tell(leaf, messages.encode(told))
            said[each] += 1
        await asyncio.sleep(PACE.telemetry_every)


async def _report(puppet: Puppet, rng: Random) -> None:
    """Report although nothing changed."""
    await asyncio.sleep(rng.uniform(0.0, PACE.report_every))
    while True:
        await puppet.report()
        await asyncio.sleep(PACE.report_every)


class Walls:
    """Browsers that show the wall; who is cut off comes again."""

    def __init__(self, link: str) -> None:
        """``link`` is what `edgectl dashboard --wall` printed."""
        self._link = urlsplit(link)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE
        self.open = self.heard = 0

    async def look(self, after: float) -> None:
        """Be one of them."""
        await asyncio.sleep(after)
        while True:
            with suppress(OSError):
                await self._follow()
            await asyncio.sleep(1.0)

    async def _follow(self) -> None:
        port, context = self._link.port, self._context
        reader, writer = await asyncio.open_connection(HOST, port, ssl=context)
        cookie = f"{COOKIE}={self._link.path.rpartition('/')[2]}"
        asked = f"GET /live/wall HTTP/1.1\r\nHost: {HOST}\r\nCookie: {cookie}"
        writer.write(f"{asked}\r\n\r\n".encode())
        said = await reader.readline()
        if b" 200 " not in said:
            writer.close()
            return
        self.open += 1
        try:
            while data := await reader.read(65536):
                self.heard += len(data)
        finally:
            self.open -= 1


def _watch(site: Site, said: Counter[str], chosen: argparse.Namespace) -> dict[str, float]:
    """Return what hub and broker take (% of a core, MiB), and how much they heard.

    On a busy machine devices say less than they should: in % of that.
    """
    assert site.process is not None
    pids = {"hub": site.process.pid, "broker": min(usage.named("mosquitto", str(site.state)))}
    measure.progress("settling")
    time.sleep(SETTLE_FOR)
    began, heard = time.monotonic(), said.total()
    before = {name: usage.cpu([pid]) for name, pid in pids.items()}
    time.sleep(chosen.seconds)
    took = time.monotonic() - began
    due = chosen.devices * len(WORKLOADS) * took / PACE.telemetry_every
    found = {
        f"{name}, processor": (usage.cpu([pid]) - before[name]) / took * PER_CENT
        for name, pid in pids.items()
    }
    memory = {f"{name}, memory": usage.memory([pid]).rss for name, pid in pids.items()}
    return {"said, of what is due": (said.total() - heard) / due * PER_CENT} | (found | memory)


def _result(chosen: argparse.Namespace, alone: dict[str, float], shown: dict[str, float]) -> Report:
    figures = tuple(
        Figure(
            what=f"{what}{more}",
            who="tutti",
            unit="MiB" if "memory" in what else "%",
            values=(value,),
        )
        for found, more in ((alone, ""), (shown, f", {chosen.walls} walls"))
        for what, value in found.items()
    )
    walls = shown["hub, processor"] - alone["hub, processor"]
    targets = (
        ("hub, processor", alone["hub, processor"], CPU_AT_MOST, "%"),
        ("hub, memory", alone["hub, memory"], MEMORY_AT_MOST, "MiB"),
        (f"{chosen.walls} walls, processor", walls, WALLS_AT_MOST, "%"),
    )
    return Report(
        bench="hub",
        figures=figures,
        targets=tuple(
            Target(what=what, value=value, at_most=limit, unit=unit)
            for what, value, limit, unit in targets
        ),
        notes=(f"{chosen.devices} devices with {len(WORKLOADS) - 1} workloads each",),
    )
