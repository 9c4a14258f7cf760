"""Measure the round-trip latency of an interactive `edgectl exec` session.

``cat`` echoes lines inside the container: once under `edgectl exec`, through the hub and its
broker, and once under ``podman exec`` on the device. The difference is the cost of that route and
its encryption. The total time of a no-op command is also measured for both.
"""

import argparse
import os
import subprocess
import time
from collections.abc import Sequence

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import Measurement, Report, Target

LIMIT = 0.1
NAME = "bench"
LINE = b"ls -l /var/lib\n"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--commands", type=int, default=10)


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "1") as fleet:
        fleet.edgectl("deploy", fleet.web(NAME, 1, health=False), "--yes")
        (container,) = fleet.containers(NAME)
        device = [*measure.EDGECTL, "lab", "exec", "--name", fleet.lab.name, "n1", "--"]
        commands = {
            "edgectl exec": [*measure.EDGECTL, "exec", "-i", NAME, "--"],
            "podman exec": [*device, "podman", "exec", "-i", container["Id"]],
        }
        measure.wait_quiet()
        figures = []
        for who, prefix in commands.items():
            took = _time_round_trips(fleet, prefix, args.rounds)
            figures.append(_measurement("round trip of a line", who, took))
        for who, prefix in commands.items():
            took = [_time_noop(fleet, prefix) for _ in range(args.commands)]
            figures.append(_measurement("no-op command", who, took))
    target = Target(
        what="round trip of a line, median", value=figures[0].median, at_most=LIMIT, unit="s"
    )
    return Report(bench="reach", figures=tuple(figures), targets=(target,))


def _time_round_trips(fleet: Fleet, prefix: Sequence[str], rounds: int) -> list[float]:
    with subprocess.Popen(
        [*prefix, "cat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=fleet.environment,
        bufsize=0,
    ) as cat:
        assert cat.stdin is not None
        assert cat.stdout is not None
        took = [_time_round_trip(cat.stdin.fileno(), cat.stdout.fileno()) for _ in range(rounds)]
        cat.stdin.close()
    return took[1:]  # the first includes the session's start-up


def _time_round_trip(write_fd: int, read_fd: int) -> float:
    began, echoed = time.monotonic(), b""
    os.write(write_fd, LINE)
    while len(echoed) < len(LINE):
        echoed += os.read(read_fd, len(LINE))
    return time.monotonic() - began


def _time_noop(fleet: Fleet, prefix: Sequence[str]) -> float:
    began = time.monotonic()
    subprocess.run(
        [*prefix, "sh", "-c", ":"], env=fleet.environment, check=True, stdin=subprocess.DEVNULL
    )
    return time.monotonic() - began


def _measurement(what: str, who: str, values: list[float]) -> Measurement:
    return Measurement(what=what, who=who, unit="s", values=tuple(values))
