"""Measure memory overhead, shutdown time and boot time of the manual's example Linux VM.

Before memory is measured, the guest fills its RAM by writing a larger file to its data disk. All
resident memory of the container's processes counts, including libraries.
"""

import argparse
import os
import select
import signal
import time
from pathlib import Path

from edge.util import syscalls
from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import guests
from tests.support.labs import wait

GUEST, OVERHEAD_AT_MOST = 128, 96  # MiB
STOP_AT_MOST, TIMEOUT = 2.0, 180.0  # seconds
FILL = "dd if=/dev/zero of=/data/full bs=1M count=200; rm /data/full; sync"
FIGURES = (
    ("memory overhead", "MiB"),
    ("power button to exit", "s"),
    ("exit to answering again", "s"),
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Shut the VM down repeatedly; its device restarts it each time."""
    with fleets.fleet("--nodes", "1") as fleet:
        guests.push_qemu(fleet.lab)
        guests.deploy_till_example(fleet.lab)
        measure.wait_quiet()
        rounds = [_round(fleet, turn) for turn in range(args.rounds)]
    memory, stop, boot = (
        Measurement(what=what, who="tutti", unit=unit, values=tuple(e[at] for e in rounds))
        for at, (what, unit) in enumerate(FIGURES)
    )
    limits = ((memory, OVERHEAD_AT_MOST), (stop, STOP_AT_MOST))
    return Report(
        bench="machines",
        figures=(memory, stop, boot),
        targets=tuple(
            Target(what=f"{e.what}, max", value=e.most, at_most=limit, unit=e.unit)
            for e, limit in limits
        ),
    )


def _round(fleet: Fleet, turn: int) -> tuple[float, float, float]:
    lab = fleet.lab
    guests.type_in(lab, "till", f"{FILL}; echo done >/data/{turn}")
    wait(lambda: lab.fetch("n1", f"/{turn}"), "the guest to fill its memory", within=TIMEOUT)
    (container,) = fleet.containers("till")
    pid = container["State"]["Pid"]
    overhead = usage.memory(_container_pids(pid)).alone - GUEST
    with os.fdopen(syscalls.pidfd_open(pid)) as process:
        pressed = time.monotonic()
        os.kill(pid, signal.SIGTERM)  # as Podman stops it
        if not select.select([process], [], [], TIMEOUT)[0]:
            raise BenchFailed("the guest did not power off")
    ended = time.monotonic()
    wait(lambda: lab.fetch("n1"), "the next boot", within=TIMEOUT)
    return overhead, ended - pressed, time.monotonic() - ended


def _container_pids(pid: int) -> list[int]:
    """Return all processes in the same PID namespace as ``pid``."""
    namespace = Path(f"/proc/{pid}/ns/pid").readlink().name
    namespaces = Path("/proc").glob("[0-9]*/ns/pid")
    return [int(each.parts[2]) for each in namespaces if each.resolve().name == namespace]
