"""Time from ``nft flush ruleset`` on a device until Tutti's table is back.

Network policy is not enforced in between. The time includes starting ``nft``, which both flushes
the ruleset and polls for the table, so it is an upper bound.
"""

import argparse
import time

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import Measurement, Report

ROUND_INTERVAL = 3.0
FLUSH_AND_WAIT = """
set -e
started=$(date +%s%N)
nft flush ruleset
timeout 60 sh -c 'until nft list table inet tutti >/dev/null 2>&1; do sleep 0.005; done'
echo $(($(date +%s%N) - started))
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=10)


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "1") as fleet:
        fleet.edgectl("deploy", fleet.web("bench", 1, health=True), "--yes")
        seconds = tuple(_time_restore(fleet) for _ in range(args.rounds))
    restore = Measurement(what="flush to restored table", who="tutti", unit="s", values=seconds)
    return Report(bench="firewall", figures=(restore,), targets=())


def _time_restore(fleet: Fleet) -> float:
    time.sleep(ROUND_INTERVAL)
    measure.wait_quiet()
    return int(fleet.lab.run(fleet.layout.nodes[0].name, FLUSH_AND_WAIT)) / 1e9
