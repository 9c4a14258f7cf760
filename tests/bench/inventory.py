"""Compare the duration of `edgectl get inventory` with that of `edgectl status`, in a large fleet.

The fleet is that of `tests.bench.scale`: a real hub and broker, and simulated devices that each run
one workload at their own site. The commands take turns, after one run that fills the caches.
"""

import argparse
import gc
import resource

from tests.bench import measure, scale
from tests.bench.measure import BenchFailed, Report
from tests.bench.scale_devices import HANDSHAKES, SYSTEM

COMMANDS = ("get inventory", "get inventory --csv", "get inventory -o json")
RATIO_MAX = 2.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=10_000)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Time each output format, and check that it lists every device's kernel and image."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    gc.set_threshold(1_000_000)  # a garbage collection would pause all devices at once
    with scale.running_fleet(args.devices, 1, HANDSHAKES) as (meter, _, _):
        meter.settle()
        for command in ("status", *COMMANDS):
            _edgectl(command)
        for _ in range(scale.ROUNDS):
            with meter.step("status", "hub", "edgectl"):
                _edgectl("status")
            for command in COMMANDS:
                with meter.step(command, "hub", "edgectl"):
                    output = _edgectl(command)
                if {output.count(SYSTEM.kernel), output.count("sha256:")} != {args.devices}:
                    raise BenchFailed(f"edgectl {command} lacks a device's kernel or image")
    results = meter.results()
    status = results["status, elapsed"]
    targets = (
        measure.ratio(f"{each} against status", results[f"{each}, elapsed"], status, RATIO_MAX)
        for each in COMMANDS
    )
    figures = (each for what, each in results.items() if what.startswith(("status", *COMMANDS)))
    return Report(bench="inventory", figures=tuple(figures), targets=tuple(targets))


def _edgectl(command: str) -> str:
    return measure.run((*measure.EDGECTL, *command.split()))
