"""Time from the failure of a device until clients are served again.

In each trial the hub and the broker are disconnected. The clock starts, then one device is
disconnected and powered off. The device is restored before the next trial.

``--client-trials``: a client on the LAN uses the floating address of three devices. keepalived runs
beside Tutti, with its defaults and a second address. The device that fails holds both addresses,
the only replica of a web server, and one of two MQTT brokers. Another web server runs on every
device. A mosquitto_sub has been connected to each broker for 30 s.

``--database-trials``: the shop's PostgreSQL runs as a `leader` workload on three devices, and its
leader's device fails. Then Patroni and etcd run on the same devices. This also measures the latency
of a commit and the memory use, beside a single PostgreSQL. Patroni's latency is measured with its
replication in WireGuard tunnels like Tutti's, and without them.

``--boot-trials``: both databases lose the power of all devices, and the primary's device stays off.
The time runs from the power-on of the other two until the first commit.

``--trials``: five devices run ten single-replica workloads, without a floating address. The time
ends at the first HTTP 200 from any other device. The following applies only to these trials.

Swarm gets five machines and ten services too. Its manager stays up, and each trial permanently
removes one worker.

``--strict`` measures ``failover = "strict"`` with the default lease, or with ``--lease``. Swarm has
no such mode.

``--loss`` drops that percentage of the datagrams between any two devices, in each direction.
"""

import argparse
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from edge.tools.ctl.lab.lab_fleet import LabFleet
from edge.tools.lab import processes
from edge.tools.lab.controller import LabController
from edge.tools.lab.layout import BROKER_MACHINE_NAME, HUB_MACHINE_NAME
from edge.tools.lab.network import switch
from tests.bench import failover_client, failover_database, http_probe, measure, swarm
from tests.bench import fleet as fleets
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.swarm import Swarm
from tests.support import labs

NODES, WORKLOADS = 5, 10
FIRST_PORT = 8100
MEDIAN_AT_MOST, P95_AT_MOST, LOSSY_AT_MOST = 1.5, 4.0, 8.0
TIMES_SWARM = 8.0
COMPARED = "^device failure|answers again|client is served|receives again"
STRICT_AT_MOST = 6.0
TIMEOUT = 60.0
SETTLED_FOR = 4.0  # seconds without a placement change before the next trial
WORKLOAD = """
[workload.w{number}]
image = "{image}"
ports = ["{port}:80"]
env = {{ GREETING = "hello" }}
replicas = 1
failover = "{failover}"
resources = {{ memory = "32MiB", cpus = 0.25 }}
"""
TRIES = 6  # probes per device when packet loss also affects the probes
PORTS = tuple(range(FIRST_PORT, FIRST_PORT + WORKLOADS))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--client-trials", type=int, default=7, help="none with --strict or --loss")
    parser.add_argument("--database-trials", type=int, default=5, help="the same")
    parser.add_argument("--boot-trials", type=int, help="by default one, with --database-trials")
    parser.add_argument("--trials", type=int, default=10)
    parser.add_argument("--nodes", type=int, default=NODES)
    parser.add_argument("--swarm-rounds", type=int, default=3)
    parser.add_argument("--strict", action="store_true", help="strict failover, without Swarm")
    parser.add_argument("--lease", help="the lease for --strict, such as 4s")
    parser.add_argument("--loss", type=float, default=0.0, help="packet loss, in per cent")


def run_benchmark(args: argparse.Namespace) -> Report:
    """Run each kind of trial, and join their reports."""
    reports = []
    if args.client_trials and not (args.strict or args.loss):
        reports.append(failover_client.run_trials(args.client_trials))
    boots = min(args.database_trials, 1) if args.boot_trials is None else args.boot_trials
    if (args.database_trials or boots) and not (args.strict or args.loss):
        reports.append(failover_database.run_trials(args.database_trials, boots))
    if args.trials:
        reports.append(_measure_workloads(args))
    if not reports:
        raise BenchFailed("nothing to measure: give --trials a number above 0")
    return Report(
        bench="failover",
        figures=tuple(figure for report in reports for figure in report.figures),
        targets=tuple(target for report in reports for target in report.targets),
        notes=tuple(note for report in reports for note in report.notes),
    )


def _measure_workloads(args: argparse.Namespace) -> Report:
    """Measure failover in Tutti, then in Swarm."""
    with fleets.fleet("--nodes", str(args.nodes)) as fleet:
        fleet.pull()
        archive = fleet.save_image()
        ours = _measure_tutti(fleet, args)
    if args.strict:
        return _strict_report(ours)
    theirs: list[float] = []
    if args.swarm_rounds:
        with fleets.fleet("--nodes", "1") as host_lab:
            folder = host_lab.folder / "s"
            archive = host_lab.save_image()
            with swarm.swarm(folder, host_lab.octet, args.nodes, archive) as peer:
                theirs = _measure_swarm(peer, args.swarm_rounds)
    return _report(ours, theirs, args.loss)


class Site:
    """The fleet under test, with its hub and broker disconnected."""

    def __init__(self, fleet: Fleet, tries: int) -> None:
        self.fleet = fleet
        self.tries = tries
        self.lab = LabFleet(LabController(fleet.layout), measure.progress)
        self.nodes = [each.name for each in fleet.layout.nodes]
        self.where: dict[int, str] = {}

    def address(self, node: str) -> str:
        return self.fleet.layout.machine(node).address

    def holders(self, port: int) -> list[str]:
        """Return the devices that respond on a port, retrying lost probes."""
        return [n for n in self.nodes if self._does_answer(n, port)]

    def _does_answer(self, node: str, port: int) -> bool:
        address = self.address(node)
        return any(http_probe.is_responding(address, port) for _ in range(self.tries))

    def settle(self) -> None:
        """Wait until each workload has stayed on exactly one device for a while."""
        before: dict[int, list[str]] = {}
        since, end = time.monotonic(), time.monotonic() + 2 * TIMEOUT
        while time.monotonic() - since < SETTLED_FOR:
            now = {port: self.holders(port) for port in PORTS}
            is_once = all(len(nodes) == 1 for nodes in now.values())
            if now != before or not is_once:
                since, before = time.monotonic(), now
            if time.monotonic() > end:
                raise BenchFailed(f"the site does not settle: {now}")
            time.sleep(0.2)
        self.where = {port: nodes[0] for port, nodes in before.items()}

    def kill_device(self, node: str) -> list[float]:
        """Disconnect and power off a device; return the downtime of each of its workloads."""
        lost = [port for port, holder in self.where.items() if holder == node]
        others = [self.address(n) for n in self.nodes if n != node]
        with ThreadPoolExecutor(len(lost)) as pool:
            began = time.time()
            probes = [pool.submit(first_response, others, port) for port in lost]
            self.lab.substrate.cut(node)
            self.lab.substrate.kill(node)
            return [each.result() - began for each in probes]

    def bring_back(self, node: str) -> None:
        """Boot a device and reconnect it."""
        self.lab.boot(node)
        self.lab.substrate.heal(node)


def _measure_tutti(fleet: Fleet, args: argparse.Namespace) -> list[float]:
    site = Site(fleet, TRIES if args.loss else 1)
    manifest = _manifest(fleet, "strict" if args.strict else "available", args.lease)
    fleet.edgectl("deploy", manifest, "--yes")
    site.settle()
    time.sleep(SETTLED_FOR)
    for machine in (HUB_MACHINE_NAME, BROKER_MACHINE_NAME):
        site.lab.substrate.cut(machine)
    for node in site.nodes:
        # Each datagram crosses two links.
        each = 100 * (1 - (1 - args.loss / 100) ** 0.5)
        site.lab.substrate.set_packet_loss(node, each)
    took: list[float] = []
    for trial in range(args.trials):
        site.settle()
        measure.wait_quiet()
        node = _pick(site, trial)
        downtimes = site.kill_device(node)
        took += downtimes
        shown = ", ".join(f"{each:.2f}" for each in downtimes)
        measure.progress(f"trial {trial}: {node} is down, its workloads recovered after {shown} s")
        site.bring_back(node)
        if args.loss:
            site.lab.substrate.set_packet_loss(node, each)
    return took


def _pick(site: Site, trial: int) -> str:
    """Return the next device, round-robin, that runs a workload."""
    start = trial % len(site.nodes)
    for node in (*site.nodes[start:], *site.nodes[:start]):
        if node in site.where.values():
            return node
    raise BenchFailed("no device runs a workload")


def _manifest(fleet: Fleet, failover: str, lease: str | None) -> str:
    lease_line = f'lease = "{lease}"\n' if lease else ""
    parts = [
        WORKLOAD.format(number=n, image=fleet.image, port=port, failover=failover) + lease_line
        for n, port in enumerate(PORTS)
    ]
    return fleet.lab.manifest("many", 'name = "many"\n' + "".join(parts))


def first_response(addresses: Iterable[str], port: int) -> float:
    """Return the time at which any of the addresses first responds on a port."""
    targets = tuple(addresses)
    end = time.monotonic() + TIMEOUT
    while time.monotonic() < end:
        for address in targets:
            if http_probe.is_responding(address, port):
                return time.time()
        time.sleep(http_probe.PROBE_INTERVAL)
    raise BenchFailed(f"no response on port {port} within {TIMEOUT:g} s")


def _measure_swarm(peer: Swarm, rounds: int) -> list[float]:
    for number, port in enumerate(PORTS):
        publish = ("--publish", f"mode=host,target=80,published={port}")
        peer.docker(*peer.create(f"w{number}", 1, *publish))
    took: list[float] = []
    for turn in range(rounds):
        where = {port: _holder(peer, port) for port in PORTS}
        measure.wait_quiet()
        *survivors, machine = peer.lab.nodes[: len(peer.lab.nodes) - turn]
        lost = [port for port, found in where.items() if found == machine.address]
        others = [each.address for each in survivors]
        with _probing(lost, others) as probes:
            began = time.time()
            switch.set_machine_link_state(peer.lab, machine, up=False)
            found = processes.namespace_id(machine.namespace_path)
            if found is not None:
                processes.kill_matching_processes(processes.match_network_namespace(found))
            took += [each.result() - began for each in probes]
        shown = ", ".join(f"{each:.1f}" for each in took)
        measure.progress(f"swarm lost {machine.name}: {shown} s")
    return took


@contextmanager
def _probing(ports: list[int], addresses: list[str]) -> Iterator[list]:
    with ThreadPoolExecutor(max(1, len(ports))) as pool:
        yield [pool.submit(first_response, addresses, port) for port in ports]


def _holder(peer: Swarm, port: int) -> str:
    """Return the address of the machine that responds on a port."""
    with suppress(AssertionError):
        return str(
            labs.wait(
                lambda: next((a for a in peer.addresses if http_probe.is_responding(a, port)), ""),
                f"swarm answers on {port}",
            )
        )
    raise BenchFailed(f"swarm does not answer on {port}")


def _strict_report(ours: list[float]) -> Report:
    what = "device failure to response from another device, strict mode"
    figure = Measurement(what=what, who="tutti", unit="s", values=tuple(ours))
    target = Target(what=f"{what}, max", value=figure.most, at_most=STRICT_AT_MOST, unit="s")
    notes = (f"{len(ours)} workloads moved",)
    return Report(bench="failover", figures=(figure,), targets=(target,), notes=notes)


def _report(ours: list[float], theirs: list[float], loss: float) -> Report:
    what = "device failure to response from another device"
    figure = Measurement(what=what, who="tutti", unit="s", values=tuple(ours))
    figures = [figure]
    p95 = figure.percentile(0.95)
    targets = [
        Target(
            what=f"{what}, p95", value=p95, at_most=LOSSY_AT_MOST if loss else P95_AT_MOST, unit="s"
        )
    ]
    if not loss:
        targets.append(
            Target(what=f"{what}, median", value=figure.median, at_most=MEDIAN_AT_MOST, unit="s")
        )
    if theirs:
        peer = Measurement(what=what, who="swarm", unit="s", values=tuple(theirs))
        figures.append(peer)
        targets.append(measure.ratio(f"{what}, relative to Swarm", figure, peer, 1 / TIMES_SWARM))
    notes = (f"{loss:g} % packet loss between devices; {len(ours)} workloads moved",)
    return Report(bench="failover", figures=tuple(figures), targets=tuple(targets), notes=notes)
