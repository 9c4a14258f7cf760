"""The option ``--compare``, which runs a benchmark with this checkout and with the last release.

The release runs its own copy of the benchmark, with the same options, because that copy knows how
to operate it. So both copies must accept the options, and measure the compared rows in the same
way. A benchmark gets the option by defining ``COMPARED``, a pattern for the names of those rows.
"""

import argparse
import json
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.bench import measure
from tests.bench.board import releases
from tests.bench.board.releases import BASELINE, CURRENT
from tests.bench.measure import BenchFailed, Measurement, Report
from tests.support import released_source

RATIO_AT_MOST = 1.1
type Samples = dict[tuple[str, str, str], list[float]]
"""The values of each measurement, by its name, system and unit."""


def add_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--compare",
        type=int,
        default=0,
        metavar="RUNS",
        help=f"run it so many times each with this checkout and with release {BASELINE}",
    )


def compare(name: str, compared: str, runs: int) -> Report:
    """Run the command line's benchmark with both versions in turn, and pool the samples of each."""
    parser = argparse.ArgumentParser()
    add_argument(parser)
    _, arguments = parser.parse_known_args()
    checkouts = [
        (CURRENT, Path(sys.executable), measure.ROOT),
        (BASELINE, released_source.cached() / ".venv/bin/python", releases.baseline_source()),
    ]
    samples: dict[str, Samples] = {CURRENT: {}, BASELINE: {}}
    for _ in range(runs):
        for version, python, source in checkouts:
            measure.progress(f"running {name} with {version}")
            for figure in _run(python, source, arguments):
                key = (figure["what"], figure["who"], figure["unit"])
                samples[version].setdefault(key, []).extend(figure["values"])
        checkouts.reverse()  # so that a drift in the machine's speed affects both alike
    return _report(name, compared, samples)


def _run(python: Path, source: Path, arguments: Sequence[str]) -> list[dict]:
    """Run a checkout's benchmark, and return its figures, even if it misses a target."""
    with subprocess.Popen(
        ("env", f"PYTHONPATH={source}", python, "-m", "tests.bench", *arguments, "-o", "json"),
        cwd=source,
        stdout=subprocess.PIPE,
        start_new_session=True,  # a second signal would interrupt the removal of its lab
    ) as child:
        try:
            output, _ = child.communicate()
        finally:
            child.terminate()
            child.wait()
    if not output:
        raise BenchFailed(f"the benchmark in {source} failed, see above")
    return json.loads(output)["figures"]


def _report(name: str, compared: str, samples: Mapping[str, Samples]) -> Report:
    figures = []
    targets = []
    for key in samples[CURRENT] | samples[BASELINE]:
        what, who, unit = key
        label = what if who == CURRENT else f"{what} ({who})"
        rows = [
            Measurement(what=label, who=version, unit=unit, values=tuple(measured[key]))
            for version, measured in samples.items()
            if key in measured
        ]
        figures += rows
        is_tutti = who == CURRENT or who.isdigit()  # `scale` names the size of the fleet
        if not (is_tutti and re.search(compared, what)):
            continue
        if len(rows) == 1:
            raise BenchFailed(f"only {rows[0].who} has measured '{label}'")
        targets.append(measure.ratio(f"{label}, relative to {BASELINE}", *rows, RATIO_AT_MOST))
    return Report(bench=name, figures=tuple(figures), targets=tuple(targets))
