"""Measure the resource use of idle devices in a large site with many services.

Each device runs a few services and may call all of them. The network helpers are measured as well
as `edge-node`: `wireguard-go` if the kernel lacks WireGuard, and `dnsmasq` for the containers' DNS.
"""

import argparse
import statistics
import time
from collections.abc import Iterable

from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import Measurement, Report, Target

MEMORY_AT_MOST, CPU_AT_MOST = 45.0, 0.5
PER_CENT = 100
SETTLE_TIME = 60.0
SERVICE = """
[workload.w{number}]
image = "{image}"
serves = [80]
resources = {{ memory = "16MiB" }}
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=20)
    parser.add_argument("--services", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=120.0)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Deploy the services, wait until the fleet is idle, and measure every device."""
    with fleets.fleet("--nodes", str(args.devices)) as fleet:
        fleet.pull()
        parts = (
            SERVICE.format(number=number, image=fleet.image) for number in range(args.services)
        )
        text = f'name = "shop"\n{"".join(parts)}'
        fleet.edgectl("deploy", fleet.lab.manifest("shop", text), "--yes", "--timeout", "10m")
        measure.progress("all services are running")
        time.sleep(SETTLE_TIME)
        agents = [fleet.agent(each.name) for each in fleet.layout.nodes]
        before = [usage.cpu([each]) for each in agents]
        time.sleep(args.seconds)
        spent = [
            (usage.cpu([each]) - was) / args.seconds * PER_CENT
            for each, was in zip(agents, before, strict=True)
        ]
        memory = [usage.memory([each]).alone for each in agents]
        helpers = {name: _helper_memory(fleet, name) for name in ("wireguard-go", "dnsmasq")}
    return Report(
        bench="services",
        figures=(
            Measurement(what="edge-node", who="memory", unit="MiB", values=tuple(memory)),
            Measurement(what="edge-node", who="CPU", unit="%", values=tuple(spent)),
            *(
                Measurement(what=name, who="memory", unit="MiB", values=tuple(sizes))
                for name, sizes in helpers.items()
                if sizes
            ),
        ),
        targets=(
            _target("edge-node, memory", memory, MEMORY_AT_MOST, "MiB"),
            _target("edge-node, CPU", spent, CPU_AT_MOST, "%"),
        ),
        notes=(f"{args.services} services on {args.devices} devices",),
    )


def _target(what: str, values: Iterable[float], limit: float, unit: str) -> Target:
    return Target(what=what, value=statistics.median(values), at_most=limit, unit=unit)


def _helper_memory(fleet: Fleet, program: str) -> list[float]:
    """Return a program's memory in MiB on each device that runs it."""
    sizes = []
    for node in fleet.layout.nodes:
        listed = fleet.lab.run(node.name, f"ip netns pids {node.namespace}")
        pids = set(map(int, listed.split())) & usage.find_processes(program, "")
        if pids:
            sizes.append(usage.memory(pids).alone)
    return sizes
