"""The device's half of the telemetry benchmark: traffic, flash writes and idle memory.

Traffic and writes come from the real code in virtual time. Traffic is the payloads plus the
measured overhead of a message; writes are the sectors of a real ext4, including its journal.
"""

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from edge.telemetry import aggregation, keys
from edge.util.units import DAY
from node.settings import UPLINK_PROFILES, UplinkType
from node.telemetry.budget import wire_size
from node.telemetry.loop import MetricsReporter
from tests.bench import measure, usage
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import virtual_time
from tests.support.readings import SensorDevice, enrol_device

BASELINE = "87c60036"
"""A commit without application metrics."""
PACKAGES = ("edge", "netmesh", "node")
DAYS_BY_UPLINK: dict[UplinkType, int] = {"lan": 1, "wan": 2, "metered": 14}
WRITES_MAX_MB = 10.0
ADDED_MEMORY_MAX_MIB = 0.2
SECTOR_BYTES = 512
IDLE_SECONDS = 15.0
MEMORY_ROUNDS = 3


def run_benchmark(_args: argparse.Namespace | None = None) -> Report:
    figures = []
    limits = []
    for uplink in DAYS_BY_UPLINK:
        budget = UPLINK_PROFILES[uplink].telemetry_budget / 1000
        for series, is_flat in ((4, False), (32, False), (4, True)):
            what = f"{uplink}, {series} series{' in flat posts' if is_flat else ''}"
            own, total, schedule = measure_traffic(uplink, series, is_flat=is_flat)
            figure = f"{what}: their traffic a day ({schedule})"
            figures.append(Measurement(what=figure, who="tutti", unit="kB", values=(own,)))
            limits.append((f"{what}: all metrics a day", total, budget, "kB"))
    limits.append(("written in a day offline, 4 series", measure_writes(), WRITES_MAX_MB, "MB"))
    before, after = measure_idle_memory()
    added = after.median - before.median
    limits.append((f"idle memory added since {BASELINE}", added, ADDED_MEMORY_MAX_MIB, "MiB"))
    targets = (
        Target(what=what, value=value, at_most=limit, unit=unit, is_required=True)
        for what, value, limit, unit in limits
    )
    return Report(
        bench="telemetry",
        figures=(*figures, before, after),
        targets=tuple(targets),
        notes=("idle memory is that of an enrolled daemon without a network or Podman",),
    )


def measure_traffic(uplink: UplinkType, series: int, *, is_flat: bool) -> tuple[float, float, str]:
    """Return the kB a day of the series and of all metrics, and the series' schedule."""
    days = DAYS_BY_UPLINK[uplink]
    sample = aggregation.add_metrics_sample({}, {each.name: 12345.6 for each in keys.METRICS})
    sizes = []

    async def send(leaf: str, payload: bytes) -> bool:
        sizes.append(wire_size(leaf, payload))
        return True

    async def run(device: SensorDevice) -> None:
        clock = asyncio.get_running_loop().time
        reporter = MetricsReporter(
            profile=device.settings.uplink_profile,
            folder=device.settings.state,
            measure=lambda _: {"": sample, "cold/mqtt": sample},
            send=send,
            is_connected=lambda: True,
            clock=clock,
            wall=clock,
        )
        reporter.bandwidth = device.bandwidth
        device.bandwidth.left = 0.0  # the steady state, without the burst after a start
        device.pipeline.budget.has_flat_posts = is_flat
        step = device.pipeline.budget.normal.window // 2
        async with asyncio.TaskGroup() as group:
            task = group.create_task(reporter.run())
            for _ in range(int(days * DAY / step)):
                await device.run(step, series, step)
                await asyncio.sleep(step)
            task.cancel()

    with tempfile.TemporaryDirectory() as folder:
        device = SensorDevice(Path(folder), uplink)
        virtual_time.run(run(device))
    own = device.hub.wire_bytes / days / 1000
    window, every = device.pipeline.budget.schedule
    return own, own + sum(sizes) / days / 1000, f"{window} s windows every {every} s"


def measure_writes() -> float:
    """Return the MB that reach the block device in a day."""
    with tempfile.TemporaryDirectory() as folder:
        device = SensorDevice(Path(folder))
        device.hub.is_connected = False
        image = f"{folder}/disk"
        state = str(device.settings.state)
        options = ("-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0")
        measure.run(("mkfs.ext4", *options, image, "64M"))
        measure.run(("mount", "-o", "loop", image, state))
        try:
            before = _written_bytes(state)
            for _ in range(int(DAY / 300)):
                asyncio.run(device.run(300, series=4))
                after = _written_bytes(state)
        finally:
            measure.run(("umount", state))
    return (after - before) / 1e6


def _written_bytes(mount: str) -> int:
    """Flush first, as the kernel would between two appends in real time."""
    measure.run(("sync", "--file-system", mount))
    number = Path(mount).stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat").read_text()
    return int(counters.split()[6]) * SECTOR_BYTES


def measure_idle_memory() -> list[Measurement]:
    """Measure `BASELINE`, then the checkout's last commit."""
    results = []
    for commit in (BASELINE, "HEAD"):
        with tempfile.TemporaryDirectory() as folder:
            git = ("git", "-c", "safe.directory=*", "-C", str(measure.ROOT))
            measure.run((*git, "archive", "-o", f"{folder}/source.tar", commit, *PACKAGES))
            measure.run(("tar", "-xf", "source.tar"), cwd=folder)
            measure.run((sys.executable, "-m", "compileall", "-q", folder))
            enrol_device(Path(folder, "state"))
            values = tuple(_idle_memory(folder) for _ in range(MEMORY_ROUNDS))
        results.append(Measurement(what="idle daemon", who=commit, unit="MiB", values=values))
    return results


def _idle_memory(folder: str) -> float:
    environment = {
        "PATH": os.environ["PATH"],
        "MALLOC_ARENA_MAX": "1",
        "PYTHONNODEBUGRANGES": "1",
        "EDGE_NODE_PODMAN": f"unix://{folder}/podman.sock",
        **{f"EDGE_NODE_{each.upper()}": f"{folder}/{each}" for each in ("state", "run", "hooks")},
    }
    command = ("unshare", "--net", "--mount", sys.executable, "-m", "node.cli", "run")
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL) as node:
        try:
            time.sleep(IDLE_SECONDS)
            if node.poll() is not None or not Path(folder, "run").exists():
                raise BenchFailed("the idle daemon does not run")
            return usage.memory([node.pid]).alone
        finally:
            node.terminate()
