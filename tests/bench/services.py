"""What a device of a large site costs while nothing happens: many services to call.

Each device runs a few of them and may call all. Beside `edge-node` there are the
programs that carry: `wireguard-go` where the kernel has no WireGuard, and `dnsmasq`
for containers that ask DNS.
"""

import argparse
import statistics
import time
from collections.abc import Iterable

from tests.bench import fleet as fleets
from tests.bench import measure, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import Figure, Report, Target

MEMORY_AT_MOST, CPU_AT_MOST = 45.0, 0.5
PER_CENT = 100
SETTLE_FOR = 60.0
SERVICE = """
[workload.w{number}]
image = "{image}"
serves = [80]
resources = {{ memory = "16MiB" }}
"""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how many."""
    parser.add_argument("--devices", type=int, default=20)
    parser.add_argument("--services", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=120.0)


def measured(chosen: argparse.Namespace) -> Report:
    """Deploy them all, wait until nothing happens, and look at every device."""
    with fleets.fleet("--nodes", str(chosen.devices)) as fleet:
        fleet.pull()
        parts = (
            SERVICE.format(number=number, image=fleet.image) for number in range(chosen.services)
        )
        text = f'name = "shop"\n{"".join(parts)}'
        fleet.edgectl("deploy", fleet.lab.manifest("shop", text), "--yes", "--timeout", "10m")
        measure.progress("all of it runs")
        time.sleep(SETTLE_FOR)
        agents = [fleet.agent(each.name) for each in fleet.layout.nodes]
        before = [usage.cpu([each]) for each in agents]
        time.sleep(chosen.seconds)
        spent = [
            (usage.cpu([each]) - was) / chosen.seconds * PER_CENT
            for each, was in zip(agents, before, strict=True)
        ]
        memory = [usage.memory([each]).alone for each in agents]
        beside = {name: _beside(fleet, name) for name in ("wireguard-go", "dnsmasq")}
    return Report(
        bench="services",
        figures=(
            Figure(what="edge-node", who="memory", unit="MiB", values=tuple(memory)),
            Figure(what="edge-node", who="processor", unit="%", values=tuple(spent)),
            *(
                Figure(what=name, who="memory", unit="MiB", values=tuple(found))
                for name, found in beside.items()
                if found
            ),
        ),
        targets=(
            _target("edge-node, memory", memory, MEMORY_AT_MOST, "MiB"),
            _target("edge-node, processor", spent, CPU_AT_MOST, "%"),
        ),
        notes=(f"{chosen.services} services on {chosen.devices} devices",),
    )


def _target(what: str, values: Iterable[float], limit: float, unit: str) -> Target:
    return Target(what=what, value=statistics.median(values), at_most=limit, unit=unit)


def _beside(fleet: Fleet, program: str) -> list[float]:
    """Return what a program takes on each device that runs it."""
    found = []
    for node in fleet.layout.nodes:
        listed = fleet.lab.run(node.name, f"ip netns pids {node.namespace}")
        pids = set(map(int, listed.split())) & usage.named(program, "")
        if pids:
            found.append(usage.memory(pids).alone)
    return found
