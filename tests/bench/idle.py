"""Measure the resource use of an idle device with five workloads, against a Swarm worker.

Tutti: all resident processes count. These are edge-node, dnsmasq, one conmon per container, and the
guard, because one workload is ``strict``. Five HTTP probes run every 10 s. The device is one of
three equally loaded devices in a site. Podman's API service must not be running at the end, and its
CPU time counts if it ran in between. The containers' own processes, including their init, do not
count for either system.

Swarm: dockerd, containerd, and a shim and two port proxies per container. The machine is one of
three equally loaded workers, and the manager is a fourth. There are no health checks, because
Docker would run them inside the containers.

Traffic is the kernel's count for the device's whole interface, in both directions. For Tutti, it is
also split into mesh traffic, which stays on the LAN, and everything else.

The hub's memory includes its MQTT broker; Swarm's counterpart is the manager. A package's installed
size includes its Python and its bytecode. The size on a device adds all dependencies that Debian's
base system lacks, for both systems.
"""

import argparse
import re
import time
from dataclasses import dataclass

from edge.services import site_dns
from edge.tools.image.package.debian import NODE_PACKAGE, RUNTIME_PACKAGES
from edge.tools.lab import processes
from edge.tools.lab.layout import LabMachine
from tests.bench import fleet as fleets
from tests.bench import http_probe, measure, packages, swarm, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.swarm import Swarm
from tests.bench.usage import Memory

WORKLOADS = 5
FIRST_PORT = 8081
TIMEOUT = 60.0
SETTLE_TIME = 30.0  # until the deploy has finished and Podman's service has exited
MEMORY_AT_MOST, CPU_AT_MOST, UPLINK_AT_MOST = 47.0, 0.5, 0.5
CPU_RATIO_AT_MOST = 0.8
NODES = 3
FRAME = 14  # bytes of an Ethernet header
MESH = """
nft add table inet bench
for way in input output; do
    nft add chain inet bench $way "{ type filter hook $way priority 0; }"
    nft add rule inet bench $way udp sport 8445 udp dport 8445 counter
done
"""
COUNTER = re.compile(r"counter packets (\d+) bytes (\d+)")
MANAGER, WORKER = 0, 1  # Swarm's machines
PER_CENT = 100
BITS, KILO = 8, 1000
LONG, USUAL = 600.0, 120.0
BASE_SYSTEM = ("?priority(required)", "?priority(important)")
"""The packages that debootstrap installs by default, as apt patterns."""

WORKLOAD = """
[workload.w{number}]
image = "{image}"
ports = ["{port}:80"]
replicas = {nodes}
failover = "{failover}"
resources = {{ memory = "32MiB" }}
health = {{ http = "http://:80/healthz", every = "10s" }}
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """A snapshot of the counters: CPU seconds and network bytes.

    ``interface`` has all frames in both directions, and ``mesh`` those of the mesh among them.
    """

    cpu: float
    interface: int
    mesh: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """Resource use of one system's device; ``cpu`` in % of a core, traffic in kbit/s."""

    memory: Memory
    cpu: float
    interface: float
    mesh: float


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=USUAL)
    parser.add_argument(
        "--long", action="store_const", const=LONG, dest="seconds", help="ten minutes"
    )


def run_benchmark(args: argparse.Namespace) -> Report:
    """Measure Tutti and Swarm over the same period."""
    with fleets.fleet("--nodes", str(NODES)) as fleet:
        fleet.edgectl("deploy", _manifest(fleet), "--yes")
        fleet.lab.run(_device(fleet).name, MESH)
        archive = fleet.save_image()
        folder = fleet.folder / "s"
        with swarm.swarm(folder, fleet.octet, 1 + NODES, archive) as peer:
            _create_services(peer)
            time.sleep(SETTLE_TIME)
            ours, theirs = _observe(fleet, peer, args.seconds)
            control_plane = _control_plane_memory(fleet, peer)
    targets = (
        ("device memory, shared pages counted once", ours.memory.alone, MEMORY_AT_MOST, "MiB"),
        ("device CPU", ours.cpu, CPU_AT_MOST, "%"),
        ("device CPU, against Swarm", ours.cpu / theirs.cpu, CPU_RATIO_AT_MOST, "×"),
        ("device traffic, against Swarm", ours.interface / theirs.interface, 1.0, "×"),
        ("device traffic, without the mesh", ours.interface - ours.mesh, UPLINK_AT_MOST, "kbit/s"),
    )
    return Report(
        bench="idle",
        figures=(*_figures("tutti", ours), *_figures("swarm", theirs), *control_plane, *_sizes()),
        targets=tuple(
            Target(what=what, value=value, at_most=limit, unit=unit)
            for what, value, limit, unit in targets
        ),
        notes=(f"{WORKLOADS} containers per device, measured for {args.seconds:g} s",),
    )


def _manifest(fleet: Fleet) -> str:
    return fleet.lab.manifest("five", manifest_text(fleet.image))


def manifest_text(image: str) -> str:
    workloads = (
        WORKLOAD.format(
            number=number,
            image=image,
            port=FIRST_PORT + number,
            nodes=NODES,
            failover="available" if number else "strict",
        )
        for number in range(WORKLOADS)
    )
    return 'name = "five"\n' + "".join(workloads)


def _create_services(peer: Swarm) -> None:
    for number in range(WORKLOADS):
        port = FIRST_PORT + number
        publish = f"mode=host,target=80,published={port}"
        more = ("--publish", publish, "--constraint", "node.role==worker")
        peer.docker(*peer.create(f"w{number}", NODES, *more))
    for address in peer.addresses[WORKER:]:
        for number in range(WORKLOADS):
            http_probe.wait_for_response(address, TIMEOUT, FIRST_PORT + number)


def _observe(fleet: Fleet, peer: Swarm, seconds: float) -> tuple[Cost, Cost]:
    mine, theirs = resident_pids(fleet, _device(fleet)), swarm.pids(peer, WORKER)
    before = _read(fleet), _read_peer(peer)
    measure.progress(f"watching {len(mine)} and {len(theirs)} processes")
    began = time.monotonic()
    time.sleep(seconds)
    if services := fleet.services():
        raise BenchFailed(f"Podman's service runs on an idle device: {services}")
    took = time.monotonic() - began
    after = _read(fleet), _read_peer(peer)
    if resident_pids(fleet, _device(fleet)) != mine:
        raise BenchFailed("a Tutti process started or exited during the measurement")
    return (
        _cost(usage.memory(mine), before[0], after[0], took),
        _cost(usage.memory(theirs), before[1], after[1], took),
    )


def _control_plane_memory(fleet: Fleet, peer: Swarm) -> list[Measurement]:
    packages.check_process(fleet.agent(_device(fleet).name), NODE_PACKAGE)
    hub = usage.process_tree(fleet.hub())
    if len(hub) == 1:
        raise BenchFailed("cannot find the hub's broker")
    return [
        Measurement(what=f"{what}, {method}", who=who, unit="MiB", values=(size,))
        for what, who, memory in (
            ("hub and broker memory", "tutti", usage.memory(hub)),
            ("manager memory", "swarm", usage.memory(swarm.pids(peer, MANAGER))),
        )
        for method, size in (("PSS", memory.pss), ("shared pages counted once", memory.alone))
    ]


def _sizes() -> list[Measurement]:
    sizes = [(each.name, "tutti", packages.installed_size(each)) for each in packages.PACKAGES]
    dependencies = _debian_size(*RUNTIME_PACKAGES, *NODE_PACKAGE.depends)
    sizes += [
        ("all on a device", "tutti", packages.installed_size(NODE_PACKAGE) + dependencies),
        ("all on a device", "swarm", _debian_size("docker.io")),
    ]
    return [
        Measurement(what=f"installed size, {name}", who=who, unit="MiB", values=(size,))
        for name, who, size in sizes
    ]


def _debian_size(*names: str) -> float:
    """Return the MiB that packages and their dependencies add to Debian's base system."""

    def resolve(*wanted: str) -> set[str]:
        nothing_installed = ("-o", "Dir::State::status=/dev/null", "-o", "Dir::Cache::pkgcache=")
        simulate = ("apt-get", "--simulate", *nothing_installed, "--no-install-recommends")
        return set(re.findall(r"(?m)^Inst (\S+)", measure.run((*simulate, "install", *wanted))))

    added = resolve(*BASE_SYSTEM, *names) - resolve(*BASE_SYSTEM)
    records = measure.run(("apt-cache", "show", "--no-all-versions", *added))
    return sum(map(int, re.findall(r"(?m)^Installed-Size: (\d+)", records))) / usage.KIB


def _device(fleet: Fleet) -> LabMachine:
    """Return the measured device."""
    return fleet.layout.nodes[0]


def resident_pids(
    fleet: Fleet, node: LabMachine, containers: int = WORKLOADS, *, has_guard: bool = True
) -> set[int]:
    """Return the PIDs of edge-node, the guard, dnsmasq and the containers' conmon processes."""
    monitors = fleet.monitors(node)
    if len(monitors) != containers:
        raise BenchFailed(f"expected {containers} conmon, found {len(monitors)}")
    guards = usage.find_processes("guard.sh", f"{node.run}/")
    if has_guard and len(guards) != 1:
        raise BenchFailed(f"expected one guard, found {len(guards)}")
    listed = fleet.lab.run(node.name, f"ip netns pids {node.namespace}")
    dns_servers = set(map(int, listed.split())) & usage.find_processes(site_dns.PROCESS_NAME)
    if not dns_servers:
        raise BenchFailed("cannot find the device's DNS server")
    return {fleet.agent(node.name), *monitors, *guards, *dns_servers}


def _read(fleet: Fleet) -> Reading:
    """Read Tutti's counters, including the CPU time of Podman services that have exited."""
    node = _device(fleet)
    socket_activator = processes.load_process_record(fleet.layout.pid_records_dir / "sockets")
    if socket_activator is None:
        raise BenchFailed("the lab's sockets are gone")
    spent = usage.precise_cpu(resident_pids(fleet, node)) + usage.children_cpu(socket_activator.pid)
    listed = fleet.lab.run(node.name, "nft list table inet bench")
    return Reading(
        cpu=spent,
        interface=usage.interface_bytes(fleet.agent(node.name)),
        mesh=sum(int(size) + FRAME * int(packets) for packets, size in COUNTER.findall(listed)),
    )


def _read_peer(peer: Swarm) -> Reading:
    pids = swarm.pids(peer, WORKER)
    return Reading(cpu=usage.precise_cpu(pids), interface=usage.interface_bytes(min(pids)))


def _cost(memory: Memory, before: Reading, after: Reading, took: float) -> Cost:
    return Cost(
        memory=memory,
        cpu=(after.cpu - before.cpu) / took * PER_CENT,
        interface=(after.interface - before.interface) * BITS / KILO / took,
        mesh=(after.mesh - before.mesh) * BITS / KILO / took,
    )


def _figures(who: str, cost: Cost) -> tuple[Measurement, ...]:
    values = (
        ("device memory, RSS", cost.memory.rss, "MiB"),
        ("device memory, PSS", cost.memory.pss, "MiB"),
        ("device memory, shared pages counted once", cost.memory.alone, "MiB"),
        ("device CPU, share of one core", cost.cpu, "%"),
        ("device traffic, whole interface", cost.interface, "kbit/s"),
        ("device traffic, of which the mesh", cost.mesh, "kbit/s"),
    )
    return tuple(
        Measurement(what=what, who=who, unit=unit, values=(value,))
        for what, value, unit in (values if who == "tutti" else values[:-1])  # Swarm has no mesh
    )
