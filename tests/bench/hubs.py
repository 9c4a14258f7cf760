"""What the death of the leading hub costs: time until the next deploy, and documents.

Times: a lab of two hubs, PostgreSQL, two brokers and two devices. The clock runs from
the fault to the end of an `edgectl deploy` that begins at once and makes a container on
each device; the same deploy without a fault takes turns with them.

Documents: two hubs on loopback. The leader is killed at a random moment while documents
are handed in, to either hub. What was answered as accepted has to be at the next one.
"""

import argparse
import os
import signal
import time
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.bench import measure
from tests.bench.measure import Figure, Report, Target
from tests.support import postgres, two_hubs
from tests.support.hubs_lab import HubsLab, hubs_lab
from tests.support.labs import wait

FAULTS = {"no fault": 0.0, "killed": 2.0, "cable pulled": 8.0, "frozen": 0.0}
"""With the seconds that were promised, 0 for none."""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often; 0 leaves a part out."""
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--deaths", type=int, default=200)


def measured(chosen: argparse.Namespace) -> Report:
    """Measure one after the other."""
    figures, targets = [], []
    with TemporaryDirectory() as name:
        for fault, values in _times(Path(name), chosen.rounds).items():
            what = f"{fault}, to the end of a deploy"
            figures += [Figure(what=what, who="tutti", unit="s", values=values)]
            if most := FAULTS[fault]:
                median = figures[-1].median
                targets += [Target(what=what, value=median, at_most=most, unit="s")]
        if chosen.deaths:
            taken, lost = zip(*_deaths(Path(name), chosen.deaths), strict=True)
            figures += [Figure(what="accepted", who="a leader", unit="", values=taken)]
            what = f"lost of {sum(taken)} in {chosen.deaths} deaths"
            targets += [Target(what=what, value=sum(lost), at_most=0, unit="")]
    return Report(bench="hubs", figures=tuple(figures), targets=tuple(targets))


def _times(folder: Path, rounds: int) -> dict[str, tuple[float, ...]]:
    if not rounds:
        return {}
    with hubs_lab(folder) as fleet:
        fleet.deploy("steady")
        found = [[_after(fleet, each) for each in FAULTS] for _ in range(rounds)]
    return dict(zip(FAULTS, zip(*found, strict=True), strict=True))


def _after(fleet: HubsLab, fault: str) -> float:
    leader = fleet.both()[0]
    old = fleet.pid(leader)
    measure.wait_quiet()
    began = time.monotonic()
    if fault == "cable pulled":
        fleet.machines.cut(leader)
    elif fault != "no fault":
        os.kill(old, signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
    fleet.deploy()
    took = time.monotonic() - began
    fleet.lab.lab("heal", leader)
    wait(lambda: fault == "no fault" or fleet.pid(leader) != old, "the old one's end")
    fleet.lab.edgectl("delete", "web")
    return took


def _deaths(folder: Path, count: int) -> list[tuple[int, int]]:
    with (
        postgres.server(folder / "postgresql") as server,
        two_hubs.pair(folder, server.fresh()) as both,
    ):
        return [*two_hubs.deaths(both, count, Random())]
