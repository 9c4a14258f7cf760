"""Time `edgectl restart` of 3 and of 30 workloads on one device, against `podman restart`.

Podman restarts as many containers of the same image on the same device, with the options that
Tutti gives its own. Both times last until the command returns. Tutti's includes the second for
which each container must stay up; Podman checks nothing. CPU time is that of the whole machine,
because Podman leaves work to conmon, runc and its cleanup processes. It is counted until the
machine has settled.
"""

import argparse
import time
from collections.abc import Callable
from functools import partial

from edge.tools.lab import podman
from tests.bench import fleet as fleets
from tests.bench import measure, podman_baseline
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target

SIZES = (3, 30)
PODMAN_AT_MOST = 2.0
GROWTH_AT_MOST = 1.3
"""The cost of one workload at the larger size, relative to the smaller; 1 would be linear."""
SETTLE_TIME = 2.0  # seconds
ELAPSED = "elapsed time"
CPU = "CPU time"
WORKLOAD = """
[workload.w{number}]
image = "{image}"
env = {{ GREETING = "hello" }}
resources = {{ memory = "32MiB", cpus = 0.25 }}
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3)


def run_benchmark(args: argparse.Namespace) -> Report:
    figures: dict[tuple[str, int, str], Measurement] = {}
    with fleets.fleet("--nodes", "1") as fleet:
        fleet.pull()
        for size in SIZES:
            for who, run in (("tutti", _measure_tutti), ("podman", _measure_podman)):
                samples = run(fleet, size, args.rounds)
                measure.progress(f"{who}, {size} workloads: {samples}")
                for what in (ELAPSED, CPU):
                    figures[what, size, who] = Measurement(
                        what=f"restart of {size} workloads, {what}",
                        who=who,
                        unit="s",
                        values=tuple(each[what] for each in samples),
                    )
    small, large = SIZES
    targets = [
        measure.ratio(
            f"{large} workloads, relative to Podman",
            figures[ELAPSED, large, "tutti"],
            figures[ELAPSED, large, "podman"],
            PODMAN_AT_MOST,
        )
    ]
    for what in (ELAPSED, CPU):
        costs = [figures[what, size, "tutti"].median / size for size in SIZES]
        title = f"{what} for each workload, with {large} relative to {small}"
        targets.append(
            Target(what=title, value=costs[1] / costs[0], at_most=GROWTH_AT_MOST, unit="×")
        )
    ordered = tuple(figures[key] for key in sorted(figures, key=lambda each: each[:2]))
    return Report(bench="restart", figures=ordered, targets=tuple(targets))


def _measure_tutti(fleet: Fleet, size: int, rounds: int) -> list[dict[str, float]]:
    workloads = (WORKLOAD.format(number=each, image=fleet.image) for each in range(size))
    manifest = fleet.lab.manifest("many", 'name = "many"\n' + "".join(workloads))
    fleet.edgectl("deploy", manifest, "--yes")
    restart = partial(fleet.edgectl, "restart", "many")
    containers = partial(fleet.containers, "many")
    samples = [_time_restart(fleet, restart, containers, size) for _ in range(rounds)]
    fleet.remove("many")
    return samples


def _measure_podman(fleet: Fleet, size: int, rounds: int) -> list[dict[str, float]]:
    command = podman.podman_command(fleet.layout.nodes[0])
    names = [f"floor{each}" for each in range(size)]
    for name in names:
        options = podman_baseline.UNPUBLISHED_OPTIONS
        measure.run((*command, "run", "--detach", "--name", name, *options, fleet.image))
    restart = partial(measure.run, (*command, "restart", *names))
    containers = partial(podman_baseline.containers, fleet)
    samples = [_time_restart(fleet, restart, containers, size) for _ in range(rounds)]
    measure.run((*command, "rm", "--force", "--time", "1", *names))
    return samples


def _time_restart(
    fleet: Fleet, restart: Callable[[], str], containers: Callable[[], list[dict]], size: int
) -> dict[str, float]:
    fleet.wait_cold()
    measure.wait_quiet()
    cpu_before = measure.machine_cpu()
    began = time.time()
    restart()
    elapsed = time.time() - began
    time.sleep(SETTLE_TIME)
    cpu = measure.machine_cpu() - cpu_before
    running = [each for each in containers() if each["State"]["Running"]]
    if sum(each > began for each in fleets.started_at(running)) != size:
        raise BenchFailed(f"not all of the {size} containers have restarted")
    return {ELAPSED: round(elapsed, 3), CPU: round(cpu, 2)}
