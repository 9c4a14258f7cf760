"""The manual's till, a small Linux: its memory, its power button, and its next boot.

Before memory is counted the guest fills its own, by writing more than that to its data
disk. Counted is all that is resident of the container's processes, libraries included.
"""

import argparse
import os
import select
import signal
import time
from pathlib import Path

from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support import guests
from tests.support.labs import wait

GUEST, BESIDE_AT_MOST = 128, 96  # MiB
STOP_AT_MOST, PATIENCE = 2.0, 180.0  # seconds
FILL = "dd if=/dev/zero of=/data/full bs=1M count=200; rm /data/full; sync"
FIGURES = (
    ("memory beside the guest's", "MiB"),
    ("power button to exit", "s"),
    ("exit to answering again", "s"),
)


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often."""
    parser.add_argument("--rounds", type=int, default=5)


def measured(chosen: argparse.Namespace) -> Report:
    """Switch it off again and again; its device starts it anew."""
    with fleets.fleet("--nodes", "1") as fleet:
        guests.push_qemu(fleet.lab)
        guests.open_till(fleet.lab)
        measure.wait_quiet()
        rounds = [_round(fleet, turn) for turn in range(chosen.rounds)]
    memory, stop, boot = (
        Figure(what=what, who="tutti", unit=unit, values=tuple(e[at] for e in rounds))
        for at, (what, unit) in enumerate(FIGURES)
    )
    limits = ((memory, BESIDE_AT_MOST), (stop, STOP_AT_MOST))
    return Report(
        bench="machines",
        figures=(memory, stop, boot),
        targets=tuple(
            Target(what=f"{e.what}, most", value=e.most, at_most=limit, unit=e.unit)
            for e, limit in limits
        ),
    )


def _round(fleet: Fleet, turn: int) -> tuple[float, float, float]:
    lab = fleet.lab
    guests.type_in(lab, "till", f"{FILL}; echo done >/data/{turn}")
    wait(lambda: lab.fetch("n1", f"/{turn}"), "a full guest", within=PATIENCE)
    (container,) = fleet.containers("till")
    pid = container["State"]["Pid"]
    beside = usage.memory(_family(pid)).alone - GUEST
    with os.fdopen(os.pidfd_open(pid)) as process:
        pressed = time.monotonic()
        os.kill(pid, signal.SIGTERM)  # as Podman stops it
        if not select.select([process], [], [], PATIENCE)[0]:
            raise BenchFailed("the guest did not power off")
    ended = time.monotonic()
    wait(lambda: lab.fetch("n1"), "the next boot", within=PATIENCE)
    return beside, ended - pressed, time.monotonic() - ended


def _family(pid: int) -> list[int]:
    """Return the processes of the container that one is in."""
    space = Path(f"/proc/{pid}/ns/pid").readlink().name
    found = Path("/proc").glob("[0-9]*/ns/pid")
    return [int(each.parts[2]) for each in found if each.resolve().name == space]
