"""Measure the disk writes that a healthy device pays for detecting sickness.

The real disk prober runs on an ext4 image, on a fast-forwarded clock. The file system is synced
after every probe, so that its journal is committed and checkpointed as in real time. Writes are
counted at the block device.
"""

import argparse
import tempfile
from contextlib import closing
from pathlib import Path

from edge.util.units import DAY, HOUR
from node.device.problems import DeviceProblems
from node.device.sickness import SicknessMonitor
from node.disk import probe
from node.disk.probe import DiskProber
from tests.bench.board import releases
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support.disks_and_cgroups import LoopDisk

PROBED_TIME = 6 * HOUR
DISK_MIB = 512
MB = 1e6
WRITTEN_MB_AT_MOST = 10.0


def add_arguments(_parser: argparse.ArgumentParser) -> None:
    pass


def run_benchmark(_args: argparse.Namespace) -> Report:
    written = _measure_probe()
    target = Target(what=written.what, value=written.median, at_most=WRITTEN_MB_AT_MOST, unit="MB")
    return Report(bench="sickness", figures=(written,), targets=(target,))


def _measure_probe() -> Measurement:
    now = 0.0
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(LoopDisk(Path(folder, "disk"), DISK_MIB, "atime")) as disk,
    ):
        monitor = SicknessMonitor(problems=DeviceProblems())
        prober = DiskProber(monitor=monitor, folders=lambda: [disk.path], clock=lambda: now)
        prober.probe()  # it creates its file
        before = disk.written_bytes()
        written = 0
        while now < PROBED_TIME:
            now += probe.PROBE_INTERVAL
            prober.probe()
            written = disk.written_bytes() - before
    if written < PROBED_TIME / probe.WRITE_INTERVAL * probe.PROBE_BYTES:
        raise BenchFailed(f"the probes did not reach the disk: it wrote only {written} bytes")
    return releases.current().figure("disk probe: writes in a day", "MB", written / now * DAY / MB)
