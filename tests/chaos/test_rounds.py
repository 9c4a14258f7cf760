"""A ``strict`` replica never runs twice while its device fails repeatedly.

Each round injects a fault into the holder, or into both other devices, for a random time. After
healing, exactly one instance must run. `./dev rounds 200` runs two hundred rounds; ``TUTTI_ROUNDS``
and ``TUTTI_ROUNDS_SEED`` set the count and the seed.
"""

import os
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import pytest

from tests.chaos import injector as faults
from tests.chaos.injector import Fault, FaultInjector
from tests.chaos.record import ProcessRecorder
from tests.support import labs, sites
from tests.support.labs import wait

FLEET = """
name = "shop"

[workload.till]
image = "REGISTRY/web:1"
ports = ["8082:80"]
replicas = 1
failover = "strict"
lease = "4s"
stop_after = "1s"
"""
SLOT, LEASE = "shop/till.1", 4.0
NODES = ("n1", "n2", "n3")
ROUNDS = int(os.environ.get("TUTTI_ROUNDS", "2"))
SHORTEST, LONGEST = 1.0, 12.0  # seconds a fault lasts
WITHIN = 45.0  # seconds until one copy runs after the fault
SETTLES = 1.0
SET_UP = 120.0


def alone(storm: FaultInjector, node: str) -> Fault:
    """Disconnect both other devices, so that the holder has no majority."""
    both = [each for each in storm.nodes if each != node]
    for each in both:
        storm.fleet.substrate.cut(each)

    def end() -> None:
        for each in both:
            storm.fleet.substrate.heal(each)

    return Fault(name="alone", node=node, end=end)


def hung_then_cut(storm: FaultInjector, node: str) -> Fault:
    """Suspend the daemon and disconnect the device; only the guard can stop the replica."""
    hung, cut = faults.hang(storm, node), faults.cable(storm, node)

    def end() -> None:
        cut.end()
        hung.end()

    return Fault(name="hung_then_cut", node=node, end=end)


KINDS: tuple[Callable[[FaultInjector, str], Fault], ...] = (
    *(faults.power, faults.power, faults.cable, faults.cable, faults.deaf),
    *(faults.mute, faults.partition, faults.hang, faults.daemon, faults.clock),
    *(faults.guard, faults.container, alone, hung_then_cut, hung_then_cut),
)
LOST = {"power", "cable", "hung_then_cut"}
"""Faults that make the holder unreachable, so that another device must take over."""


@dataclass(slots=True)
class RoundResults:
    """The results so far."""

    record: ProcessRecorder
    moved: int = 0
    takeovers: list[float] = field(default_factory=list)
    """Seconds from the loss of the holder to a copy elsewhere."""

    @property
    def holder(self) -> str:
        """The device that runs the one copy, "" for none or two."""
        nodes = {each.node for each in self.record.now() if each.slot == SLOT}
        return nodes.pop() if len(nodes) == 1 else ""

    def settle(self) -> str:
        """Wait until one copy runs, and still does a moment later; return where."""
        wait(lambda: self.holder, "exactly one instance to run", within=WITHIN)
        time.sleep(SETTLES)
        wait(lambda: self.holder, "the instance to keep running", within=WITHIN)
        return self.holder


@pytest.mark.timeout(SET_UP + ROUNDS * (WITHIN + LONGEST))
def test_a_strict_replica_never_runs_twice_under_repeated_faults(tmp_path):
    seed = int(os.environ.get("TUTTI_ROUNDS_SEED", "0")) or int(time.time())
    rng = Random(seed)
    replay = f"seed {seed}: ./dev rounds {ROUNDS} {seed}"
    with labs.lab(tmp_path, "--nodes", "3") as lab:
        lab.edgectl("deploy", lab.manifest("shop", FLEET), "--yes")
        wait(lambda: sites.see_each_other(lab, NODES), "the devices to see each other")
        storm = FaultInjector(lab, seed)
        with ProcessRecorder(lab) as record:
            results = RoundResults(record)
            for number in range(ROUNDS):
                run_round(storm, results, rng, f"{number + 1} of {ROUNDS}")
                assert record.overlaps(SLOT) == [], replay
    print_progress(
        f"{ROUNDS} rounds, {results.moved} moves, 0 overlaps; {_takeover_times(results)}; {replay}"
    )
    assert all(each <= LEASE + 2 + SLACK for each in results.takeovers), replay


SLACK = 3.0
"""Extra seconds for a busy machine; the benchmarks measure the real times."""


def run_round(storm: FaultInjector, results: RoundResults, rng: Random, which: str) -> None:
    holder = results.settle()
    kind, lasts = rng.choice(KINDS), rng.uniform(SHORTEST, LONGEST)
    print_progress(f"round {which}: {kind.__name__} {holder} for {lasts:.1f} s")
    began = time.monotonic()
    fault = kind(storm, holder)
    taken_at = None
    while time.monotonic() < began + lasts:
        if taken_at is None and results.holder not in {"", holder}:
            taken_at = time.monotonic()
        time.sleep(0.05)
    if kind.__name__ in LOST and taken_at is not None:
        results.takeovers.append(taken_at - began)
    fault.end()
    storm.heal_all()
    results.moved += results.settle() != holder


def _takeover_times(results: RoundResults) -> str:
    if not results.takeovers:
        return "nobody was lost for long enough"
    middle, worst = statistics.median(results.takeovers), max(results.takeovers)
    count = len(results.takeovers)
    return f"taken over after {middle:.1f} s, at worst {worst:.1f} s ({count} times)"


def print_progress(text: str) -> None:
    sys.stderr.write(f"{text}\n")
    sys.stderr.flush()
