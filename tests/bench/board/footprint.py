"""Memory and CPU of an idle device, measured as in `tests.bench.idle`, without the board's limits.

"Everything on" adds the resident features of 0.3.0 to the five workloads: a replicated volume, log
forwarding, a service between devices, a function and a scheduled job.
"""

import time
from collections.abc import Sequence

from tests.bench import idle, usage
from tests.bench.board import releases
from tests.bench.board.releases import Release
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Target

FIVE = "idle memory, five workloads"
EVERYTHING = "idle memory, everything on"
MEMORY_AT_MOST = {FIVE: 47.0, EVERYTHING: 65.0}
CPU_SECONDS = 60.0
FEATURES = """
name = "features"

[workload.db]
image = "REGISTRY/web:1"
volumes = ["data:/data"]
failover = "strict"
replicate = { every = "10s" }

[workload.api]
image = "REGISTRY/web:1"
every = "*"
serves = [80]

[workload.collector]
image = "REGISTRY/web:1"
every = "*"
logs_from = ["features/api"]

[workload.job]
image = "REGISTRY/web:1"
every = "*"
command = ["true"]
run = { at = "0 3 1 1 *" }

[workload.function]
image = "REGISTRY/web:1"
every = "*"
command = ["true"]
run = { http = 9000 }
ports = [9000]
"""


def measure_release(release: Release) -> list[Measurement]:
    with release.fleet("--nodes", str(idle.NODES), is_board=False) as fleet:
        _deploy(fleet, "five", idle.manifest_text(fleet.image))
        pids = idle.resident_pids(fleet, fleet.layout.nodes[0])
        before = usage.cpu(pids)
        time.sleep(CPU_SECONDS)
        cpu = (usage.cpu(pids) - before) / CPU_SECONDS * idle.PER_CENT
        five = usage.memory(pids)
        fleet.edgectl("node", "approve", *(each.name for each in fleet.layout.nodes))
        _deploy(fleet, "features", FEATURES)
        everything = usage.memory(_primary_pids(fleet))
    return [
        release.figure(FIVE, "MiB", five.alone),
        release.figure(f"{FIVE}, PSS", "MiB", five.pss),
        release.figure(EVERYTHING, "MiB", everything.alone),
        release.figure(f"{EVERYTHING}, PSS", "MiB", everything.pss),
        release.figure("idle CPU, five workloads", "%", cpu),
    ]


def targets(figures: Sequence[Measurement]) -> list[Target]:
    return [
        Target(what=what, value=releases.find_figure(figures, what).median, at_most=mib, unit="MiB")
        for what, mib in MEMORY_AT_MOST.items()
    ]


def _deploy(fleet: Fleet, name: str, text: str) -> None:
    fleet.edgectl("deploy", fleet.lab.manifest(name, text), "--yes")
    time.sleep(idle.SETTLE_TIME)


def _primary_pids(fleet: Fleet) -> set[int]:
    """Return the resident processes of the device with the original of the replicated volume."""
    node = max(fleet.layout.nodes, key=lambda each: len(fleet.monitors(each)))
    local = set(map(int, fleet.lab.run(node.name, f"ip netns pids {node.namespace}").split()))
    replication = local & usage.find_processes("node.replication.engine")
    if not replication:
        raise BenchFailed(f"cannot find the replication process of {node.name}")
    if not fleet.lab.run(node.name, "wg show interfaces").strip():
        raise BenchFailed(f"{node.name} has no WireGuard interface")
    wireguard = local & usage.find_processes("wireguard-go")  # none if the kernel has WireGuard
    return idle.resident_pids(fleet, node, idle.WORKLOADS + 3) | replication | wireguard
