"""A line to a program in a container and back: what a person feels who types.

``cat`` runs in the container for all rounds: once under `edgectl exec`, by way of the
hub and its broker, and once under ``podman exec`` on the device itself. The difference
is what the way and its seals cost. The first figure of each is from Enter to the end of
a command that does nothing.
"""

import argparse
import os
import subprocess
import time
from collections.abc import Sequence

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import Figure, Report, Target

AT_MOST = 0.1
NAME = "bench"
LINE = b"ls -l /var/lib\n"


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often."""
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--commands", type=int, default=10)


def measured(chosen: argparse.Namespace) -> Report:
    """Ask both in turns, on the same device."""
    with fleets.fleet("--nodes", "1") as fleet:
        fleet.edgectl("deploy", fleet.web(NAME, 1, health=False), "--yes")
        (container,) = fleet.containers(NAME)
        device = [*measure.EDGECTL, "lab", "exec", "--name", fleet.lab.name, "n1", "--"]
        ways = {
            "edgectl exec": [*measure.EDGECTL, "exec", "-i", NAME, "--"],
            "podman exec": [*device, "podman", "exec", "-i", container["Id"]],
        }
        measure.wait_quiet()
        figures = []
        for who, way in ways.items():
            took = _lines(fleet, way, chosen.rounds)
            figures.append(_figure("a line there and back", who, took))
        for who, way in ways.items():
            took = [_command(fleet, way) for _ in range(chosen.commands)]
            figures.append(_figure("a command that does nothing", who, took))
    target = Target(
        what="a line there and back, median", value=figures[0].median, at_most=AT_MOST, unit="s"
    )
    return Report(bench="reach", figures=tuple(figures), targets=(target,))


def _lines(fleet: Fleet, way: Sequence[str], rounds: int) -> list[float]:
    with subprocess.Popen(
        [*way, "cat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=fleet.lab.environment,
        bufsize=0,
    ) as cat:
        assert cat.stdin is not None
        assert cat.stdout is not None
        took = [_line(cat.stdin.fileno(), cat.stdout.fileno()) for _ in range(rounds)]
        cat.stdin.close()
    return took[1:]  # the first one waits until all of it has begun


def _line(there: int, back: int) -> float:
    began, said = time.monotonic(), b""
    os.write(there, LINE)
    while len(said) < len(LINE):
        said += os.read(back, len(LINE))
    return time.monotonic() - began


def _command(fleet: Fleet, way: Sequence[str]) -> float:
    began = time.monotonic()
    subprocess.run(
        [*way, "sh", "-c", ":"], env=fleet.lab.environment, check=True, stdin=subprocess.DEVNULL
    )
    return time.monotonic() - began


def _figure(what: str, who: str, values: list[float]) -> Figure:
    return Figure(what=what, who=who, unit="s", values=tuple(values))
