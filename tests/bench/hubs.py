"""Measure recovery time and data loss when the leader hub fails.

Recovery time: a lab has two hubs, PostgreSQL, two brokers and two devices. The clock runs from the
fault to the end of an `edgectl deploy` that starts immediately and creates a container on each
device. Each round also times the same deploy without a fault.

Data loss: two hubs run on loopback. The leader is killed at a random time while documents are
submitted to either hub. The next leader must have every document that was accepted.
"""

import argparse
import os
import signal
import time
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.bench import measure
from tests.bench.fleet import Fleet, packaged_fleet
from tests.bench.measure import Measurement, Report, Target
from tests.support import postgres, two_hubs
from tests.support.hubs_lab import HubsLab, hubs_lab
from tests.support.labs import wait

FAULTS = {"no fault": 0.0, "killed": 2.0, "cable pulled": 8.0, "frozen": 0.0}
"""Each fault and its target in seconds; 0 means no target."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the repeat counts; 0 skips that part."""
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--deaths", type=int, default=200)


def run_benchmark(args: argparse.Namespace) -> Report:
    figures, targets = [], []
    with TemporaryDirectory() as name:
        for fault, values in _times(Path(name), args.rounds).items():
            what = f"{fault} → deploy finished"
            figures += [Measurement(what=what, who="tutti", unit="s", values=values)]
            if limit := FAULTS[fault]:
                median = figures[-1].median
                targets += [Target(what=what, value=median, at_most=limit, unit="s")]
        if args.deaths:
            accepted, lost = zip(*_kill_leaders(Path(name), args.deaths), strict=True)
            figures += [Measurement(what="accepted", who="a leader", unit="", values=accepted)]
            what = f"documents lost, of {sum(accepted)} in {args.deaths} leader failures"
            targets += [Target(what=what, value=sum(lost), at_most=0, unit="")]
    return Report(bench="hubs", figures=tuple(figures), targets=tuple(targets))


def _times(folder: Path, rounds: int) -> dict[str, tuple[float, ...]]:
    if not rounds:
        return {}
    with hubs_lab(folder) as fleet:
        packaged = packaged_fleet(fleet.lab)
        packaged.edgectl("deploy", fleet.manifest("steady"), "--yes")
        durations = [
            [_time_deploy_after(fleet, packaged, each) for each in FAULTS] for _ in range(rounds)
        ]
    return dict(zip(FAULTS, zip(*durations, strict=True), strict=True))


def _time_deploy_after(fleet: HubsLab, packaged: Fleet, fault: str) -> float:
    leader = fleet.both()[0]
    old = fleet.pid(leader)
    measure.wait_quiet()
    began = time.monotonic()
    if fault == "cable pulled":
        fleet.machines.cut(leader)
    elif fault != "no fault":
        os.kill(old, signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
    packaged.edgectl("deploy", fleet.manifest(), "--yes")
    took = time.monotonic() - began
    fleet.lab.lab("heal", leader)
    wait(lambda: fault == "no fault" or fleet.pid(leader) != old, "the old leader to exit")
    fleet.lab.edgectl("delete", "web")
    return took


def _kill_leaders(folder: Path, count: int) -> list[tuple[int, int]]:
    with (
        postgres.server(folder / "postgresql") as server,
        two_hubs.pair(folder, server.fresh()) as both,
    ):
        return [*two_hubs.kill_leader_repeatedly(both, count, Random())]
