"""Time from ``kill -9`` of a container until it serves HTTP again on the same device.

The container's PID 1 is killed from outside, and the kernel then kills the rest of its PID
namespace. Probing starts only after all of them have exited. The container uses a bridge network
and a published port. Podman's API service is stopped before each round, so the time includes
starting it if that is needed.

Tutti leaves the first crashes to Podman's ``on-failure`` policy and handles the sixth itself
(docs/adr/0009-crash-repair.md), so ten rounds cover both. Swarm waits five seconds before a restart
by default; its second measurement sets that delay to 0.
"""

import argparse
import os
import select
import signal
import time
from collections.abc import Callable
from pathlib import Path

from edge.util import syscalls
from tests.bench import fleet as fleets
from tests.bench import http_probe, measure, swarm
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.swarm import Swarm

LIMIT = 0.5
TIMEOUT = 60.0
DIES_WITHIN = 5000  # milliseconds; a pidfd reports the exit in less than one
NAME = "bench"
RECOVERY = "kill -9 to first HTTP response"
NO_RESTART_DELAY = ("--restart-delay", "0s")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--swarm-rounds", type=int, default=5)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Kill Tutti's container, then Swarm's, while both systems run on the same machine."""
    with fleets.fleet("--nodes", "1") as fleet:
        fleet.edgectl("deploy", fleet.web(NAME, 1, health=True), "--yes")
        archive = fleet.save_image()
        folder = fleet.folder / "s"
        with swarm.swarm(folder, fleet.octet, 1, archive) as peer:
            ours = [_measure_tutti(fleet, turn) for turn in range(args.rounds)]
            theirs = _measure_swarm(peer, args.swarm_rounds)
            eager = _measure_swarm(peer, args.swarm_rounds, *NO_RESTART_DELAY)
    figure = _measurement(RECOVERY, "tutti", ours)
    return Report(
        bench="crash",
        figures=(
            figure,
            _measurement(RECOVERY, "swarm", theirs),
            _measurement(f"{RECOVERY}, no restart delay", "swarm", eager),
        ),
        targets=(
            Target(what=f"{RECOVERY}, median", value=figure.median, at_most=LIMIT, unit="s"),
            Target(what=f"{RECOVERY}, max", value=figure.most, at_most=LIMIT, unit="s"),
        ),
    )


def kill(pid: int) -> float:
    """Kill a container's PID 1, wait for it to exit, and return the time of the kill."""
    descriptor = syscalls.pidfd_open(pid)
    try:
        began = time.time()
        syscalls.pidfd_send_signal(descriptor, signal.SIGKILL)
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        if not poll.poll(DIES_WITHIN):
            raise BenchFailed(f"process {pid} did not exit")
        return began
    finally:
        os.close(descriptor)


def _measure_tutti(fleet: Fleet, turn: int) -> float:
    fleet.wait_cold()
    measure.wait_quiet()
    took = _time_recovery(fleet.addresses[0], lambda: _pid(fleet))
    measure.progress(f"round {turn}: tutti {took:.3f} s")
    return took


def _pid(fleet: Fleet) -> int:
    (container,) = fleet.containers(NAME)
    return int(container["State"]["Pid"])


def _measure_swarm(peer: Swarm, rounds: int, *more: str) -> list[float]:
    peer.docker(*peer.create(NAME, 1, *swarm.PUBLISH, *more))
    (address,) = peer.addresses
    http_probe.wait_for_response(address, TIMEOUT)
    took = []
    for turn in range(rounds):
        measure.wait_quiet()
        took.append(_time_recovery(address, lambda: _first_process(peer)))
        measure.progress(f"round {turn}: swarm {took[-1]:.3f} s")
    peer.remove(NAME)
    http_probe.wait_silent(peer.addresses)
    return took


def _first_process(peer: Swarm) -> int:
    """Return the host PID of the container's PID 1; Docker reports it in its own namespace."""
    (container,) = peer.containers()
    group = f"{peer.lab.name}-{peer.lab.nodes[0].name}/{container['Id']}"
    for top in ("memory", "."):
        tasks = Path("/sys/fs/cgroup", top, group, "cgroup.procs")
        if tasks.exists():
            return min(int(each) for each in tasks.read_text().split())
    raise BenchFailed(f"cannot find the processes of {container['Id']}")


def _time_recovery(address: str, find_pid: Callable[[], int]) -> float:
    pid = find_pid()
    if not http_probe.is_responding(address):
        raise BenchFailed(f"{address} does not answer before it is killed")
    began = kill(pid)
    return http_probe.wait_for_response(address, TIMEOUT) - began


def _measurement(what: str, who: str, values: list[float]) -> Measurement:
    return Measurement(what=what, who=who, unit="s", values=tuple(values))
