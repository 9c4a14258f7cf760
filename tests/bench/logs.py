"""``edgectl logs -f``: how soon the first line is there, and what a busy program costs.

A container writes numbers, a line each, as fast as was asked; one operator follows it
into a file. Every number must be there once. Meanwhile another deployment on the same
device gets new versions, and as many before anybody follows.
"""

import argparse
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import Figure, Report, Target

FIRST_LINE_AT_MOST = 300.0
DEPLOY_AT_MOST = 2.0
RATE = 5_000
BURST = 500
MILLI = 1000
P99 = 0.99
WITHIN = 60.0

BUSY = """
name = "busy"

[workload.busy]
image = "{image}"
command = ["sh", "-c", "{script}"]
"""
SCRIPT = "i=0; while :; do seq $i $((i + {last})); i=$((i + {burst})); sleep {pause}; done"


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often, and how fast."""
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--rate", type=int, default=RATE, help="lines a second")


def measured(chosen: argparse.Namespace) -> Report:
    """Time first lines, then deploys with and without somebody who follows."""
    with fleets.fleet("--nodes", "1") as fleet:
        script = SCRIPT.format(
            last=BURST - 1, burst=BURST, pause=f"{BURST / chosen.rate * 0.9:.3f}"
        )
        text = BUSY.format(image=fleet.image, script=script)
        fleet.edgectl("deploy", fleet.lab.manifest("busy", text), "--yes")
        first = tuple(_first_line(fleet) for _ in range(chosen.rounds))
        alone = tuple(_deploy(fleet, turn) for turn in range(chosen.rounds))
        with _follower(fleet) as follower:
            began = time.monotonic()
            beside = tuple(_deploy(fleet, -turn) for turn in range(1, chosen.rounds + 1))
            took = time.monotonic() - began
        numbers = follower.numbers()
    missing, doubled = _flaws(numbers)
    followed = Figure(what="deploy, beside -f", who="edgectl", unit="s", values=beside)
    lines = Figure(what="Enter → first line", who="edgectl", unit="ms", values=first)
    rate = (len(numbers) / took,)
    return Report(
        bench="logs",
        figures=(
            lines,
            Figure(what="deploy, nobody follows", who="edgectl", unit="s", values=alone),
            followed,
            Figure(what="lines a second", who="edgectl", unit="", values=rate),
        ),
        targets=(
            Target(
                what="Enter → first line", value=lines.median, at_most=FIRST_LINE_AT_MOST, unit="ms"
            ),
            Target(what="lines that are missing", value=missing, at_most=0, unit=""),
            Target(what="lines that came twice", value=doubled, at_most=0, unit=""),
            Target(
                what="deploy beside it, p99",
                value=followed.percentile(P99),
                at_most=DEPLOY_AT_MOST,
                unit="s",
            ),
        ),
    )


def _first_line(fleet: Fleet) -> float:
    """Return the milliseconds from Enter to the first line."""
    measure.wait_quiet()
    began = time.perf_counter()
    command = fleet.spawn("logs", "-f", "busy", stdout=subprocess.PIPE)
    assert command.stdout is not None
    command.stdout.readline()
    took = (time.perf_counter() - began) * MILLI
    command.terminate()
    command.communicate()
    return took


def _deploy(fleet: Fleet, turn: int) -> float:
    """Return the seconds from Enter until a new version runs."""
    manifest = Path(fleet.web("web", 1, health=False))
    manifest.write_text(manifest.read_text().replace("hello", f"turn {turn}"))
    began = time.perf_counter()
    fleet.edgectl("deploy", str(manifest), "--yes")
    return time.perf_counter() - began


class Follower:
    """What an operator's file has got."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def numbers(self) -> list[int]:
        """Return the whole lines."""
        lines = self.path.read_bytes().split(b"\n")[:-1]
        return [int(line) for line in lines]


@contextmanager
def _follower(fleet: Fleet) -> Iterator[Follower]:
    """Follow the busy program into a file for as long as the block lasts."""
    follower = Follower(fleet.folder / "followed")
    with follower.path.open("wb") as file:
        command = fleet.spawn("logs", "-f", "busy", "--tail", "1", stdout=file.fileno())
        ends_at = time.monotonic() + WITHIN
        while not follower.path.stat().st_size and time.monotonic() < ends_at:
            time.sleep(0.05)
        try:
            yield follower
        finally:
            command.terminate()
            command.communicate()


def _flaws(numbers: list[int]) -> tuple[int, int]:
    """Return how many numbers are missing between first and last, and came twice."""
    counts = Counter(numbers)
    span = max(numbers) - min(numbers) + 1
    return span - len(counts), len(numbers) - len(counts)
