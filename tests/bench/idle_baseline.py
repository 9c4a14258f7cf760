"""Compare the CPU time and memory of an idle device with those of the last release.

One lab has two sites of three devices. One site runs this checkout, and the other the last release.
They are measured at the same time, so the machine's load affects both alike. With ``--same``, both
sites run this checkout, which shows the noise.

In the first round, the five workloads of `tests.bench.idle` cannot fail over. In the second they
can, and one is ``strict``. ``--tunnels`` adds a third round with a service, for which the devices
have tunnels and probe them.
"""

import argparse
import os
import re
import time
from collections.abc import Mapping
from dataclasses import replace
from unittest import mock

from edge.tools.lab import processes
from edge.tools.lab.daemons import PROGRAMS_ENV_VAR
from edge.tools.lab.layout import LabMachine
from tests.bench import idle, measure, usage
from tests.bench.board import releases
from tests.bench.board.releases import Release
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target

NO_FAILOVER, FAILOVER, TUNNELS = "no failover", "five workloads", "with tunnels"
CPU_RATIO = "CPU ratio of the sites"
CPU_RATIO_AT_MOST = {NO_FAILOVER: 0.6, FAILOVER: 0.8}
WINDOW = 30.0
"""Seconds for each sample. It is a multiple of the daemon's usual timers."""
SERVICE = """
name = "api-{site}"

[workload.api]
image = "REGISTRY/web:1"
sites = ["{site}"]
every = "*"
serves = [80]
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--samples", type=int, default=3, help="of 30 s in each round (default: 3)")
    parser.add_argument("--tunnels", action="store_true", help="add a round with a service")
    parser.add_argument("--same", action="store_true", help="compare this checkout with itself")


def run_benchmark(args: argparse.Namespace) -> Report:
    current = releases.current()
    other = replace(current, name="same") if args.same else releases.baseline()
    sites = {"new": current, "old": other}
    figures: list[Measurement] = []
    with current.fleet(f"--site=new:{idle.NODES}", is_board=False) as first_site:
        fleet = _add_site(first_site, "old", other)
        for title in (NO_FAILOVER, FAILOVER, TUNNELS) if args.tunnels else (NO_FAILOVER, FAILOVER):
            for site in sites:
                manifest = fleet.lab.manifest("workloads", _manifest_text(fleet, site, title))
                fleet.edgectl("deploy", manifest, "--yes", "--timeout=5m")
            figures += _observe(fleet, sites, args.samples, title)
            if title == NO_FAILOVER:  # a change of `failover` would wait for the old site's upgrade
                for site in sites:
                    fleet.remove(f"fixed-{site}")
    targets = []
    for title, limit in CPU_RATIO_AT_MOST.items():
        ratio = releases.find_figure(figures, f"{title}: {CPU_RATIO}")
        targets.append(Target(what=ratio.what, value=ratio.median, at_most=limit, unit="×"))
    return Report(bench="idle_baseline", figures=tuple(figures), targets=tuple(targets))


def _add_site(fleet: Fleet, site: str, release: Release) -> Fleet:
    """Add a site whose devices run another release."""
    with mock.patch.dict(os.environ, {PROGRAMS_ENV_VAR: str(release.programs)}):
        names = [fleet.lab.lab("add", f"--site={site}").strip() for _ in range(idle.NODES)]
    fleet = replace(fleet, layout=fleet.lab.layout)
    for name in names:
        command = " ".join(processes.command_line(fleet.agent(name)))
        if str(release.programs) not in command:
            raise BenchFailed(f"{name} does not run {release.name}: {command}")
    return fleet


def _manifest_text(fleet: Fleet, site: str, title: str) -> str:
    if title == TUNNELS:
        return SERVICE.format(site=site)
    name = f"fixed-{site}" if title == NO_FAILOVER else f"five-{site}"
    text = idle.manifest_text(fleet.image).replace('"five"', f'"{name}"')
    if title == NO_FAILOVER:
        text = re.sub("failover = .*", 'failover = "none"', text)
    return text.replace("\nreplicas", f'\nsites = ["{site}"]\nreplicas')


def _observe(
    fleet: Fleet, sites: Mapping[str, Release], samples: int, title: str
) -> list[Measurement]:
    """Return each device's CPU and memory, and for each sample the ratio of the sites' CPU."""
    time.sleep(idle.SETTLE_TIME)
    nodes = fleet.layout.nodes
    pids = {node: _resident_pids(fleet, node, title) for node in nodes}
    used: list[dict[LabMachine, float]] = []
    for _ in range(samples):
        before = {node: usage.precise_cpu(pids[node]) for node in nodes}
        time.sleep(WINDOW)
        used.append({node: usage.precise_cpu(pids[node]) - before[node] for node in nodes})
        shown = ", ".join(f"{node.name} {used[-1][node] * 1000:.0f}" for node in nodes)
        measure.progress(f"{title}: CPU milliseconds in {WINDOW:g} s: {shown}")
        if fleet.services():
            measure.progress("warning: Podman's service runs on an idle device, and is not counted")
    figures = []
    site_totals = []
    for site, release in sites.items():
        members = [node for node in nodes if node.site == site]
        shares = (sum(each[node] for each in used) / (samples * WINDOW) for node in members)
        memory = [usage.memory(pids[node]) for node in members]
        anonymous = (usage.anonymous_memory(fleet.agent(node.name)) for node in members)
        figures += [
            release.figure(f"{title}: CPU", "%", *(each * idle.PER_CENT for each in shares)),
            release.figure(f"{title}: memory", "MiB", *(each.alone for each in memory)),
            release.figure(f"{title}: memory, PSS", "MiB", *(each.pss for each in memory)),
            release.figure(f"{title}: the daemon's anonymous memory", "MiB", *anonymous),
        ]
        site_totals.append([sum(each[node] for node in members) for each in used])
    ratios = (new / old for new, old in zip(*site_totals, strict=True))
    figures.sort(key=lambda figure: figure.what)
    return [*figures, sites["new"].figure(f"{title}: {CPU_RATIO}", "×", *ratios)]


def _resident_pids(fleet: Fleet, node: LabMachine, title: str) -> set[int]:
    if title != TUNNELS:
        return idle.resident_pids(fleet, node, has_guard=title == FAILOVER)
    if not fleet.lab.run(node.name, "wg show interfaces"):
        raise BenchFailed(f"{node.name} has no WireGuard interface")
    local = set(map(int, fleet.lab.run(node.name, f"ip netns pids {node.namespace}").split()))
    wireguard = local & usage.find_processes("wireguard-go")  # none if the kernel has WireGuard
    return idle.resident_pids(fleet, node, idle.WORKLOADS + 1) | wireguard
