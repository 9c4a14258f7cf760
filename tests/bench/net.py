"""Calls by name: what the service's address costs.

Each figure is a rate of new connections with one small answer each, asked by `wrk` on a
device itself, in turns: once to the address of the service, once to that of the
container behind it. First both are on one device, then the container is on another one.
Last a container asks by the name of a service, and one of Docker Swarm another one over
its overlay network, both on one machine.
"""

import argparse
import re

from tests.bench import fleet as fleets
from tests.bench import measure, overlay, swarm
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support.labs import wait

SAME_AT_MOST, ACROSS_AT_MOST = 1 / 0.85, 1 / 0.95
"""Times as many connections by the container's address."""
SHOP = """
name = "shop"

[workload.db]
image = "{image}"
replicas = 1
serves = [80]
health = {{ http = "http://:80/healthz", every = "500ms" }}

[workload.web]
image = "{image}"
every = "*"

[workload.watch]
image = "{image}"
every = "*"
network = "host"
command = ["sleep", "99999"]

"""
RATE = re.compile(r"Requests/sec:\s+([\d.]+)")


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often, and how long."""
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="of each round")


def measured(chosen: argparse.Namespace) -> Report:
    """Ask a fleet of three."""
    with fleets.fleet("--nodes", "3") as fleet:
        fleet.pull()
        text = SHOP.format(image=fleet.image)
        fleet.edgectl("deploy", fleet.lab.manifest("shop", text), "--yes")
        (near,) = (e["node"] for e in fleet.lab.rows("ps") if e["replica"] == "db.1")
        nodes = [each.name for each in fleet.layout.nodes]
        far = next(each for each in nodes if each != near)
        service = _service(fleet, near)
        own, outside = _addresses(fleet, near)
        wait(lambda: _answers(fleet, far, service), "the tunnel")
        same = _compare(fleet, near, (service, own), chosen)
        across = _compare(fleet, far, (service, outside), chosen)
        overlaid = _beside_swarm(fleet, near, service, chosen)
    return _report(same, across, overlaid)


def _service(fleet: Fleet, node: str) -> str:
    hosts = fleet.lab.machine(node).glob("state/network/tutti-shop_web*/hosts")
    lines = next(iter(hosts)).read_text().splitlines()
    return next(line.split()[0] for line in lines if line.split()[1] == "db")


def _addresses(fleet: Fleet, node: str) -> tuple[str, str]:
    """Return the container's address on its device, and for others."""
    table = fleet.lab.run(node, "nft list map inet tutti inbound")
    shape = '{{index .Config.Labels "tutti.address"}}'
    own = fleet.lab.run(node, f"podman inspect -f '{shape}' tutti-shop_db.1_r1")
    found = re.search(rf"([\d.]+) : {re.escape(own)}\b", table)
    if found is None:
        raise BenchFailed(f"{own} has no address for neighbours")
    return own, found[1]


def _answers(fleet: Fleet, node: str, address: str) -> bool:
    ask = f"curl -s -o /dev/null -m 2 http://{address}/ && echo yes || true"
    return fleet.lab.run(node, ask) == "yes"


def _wrk(seconds: int, address: str) -> str:
    return f"wrk -t1 -c4 -d{seconds}s -H 'Connection: close' http://{address}/"


def _compare(
    fleet: Fleet, node: str, addresses: tuple[str, ...], chosen: argparse.Namespace
) -> list[list[float]]:
    """Return the rates of each address, asked in turns."""
    measure.wait_quiet()
    found: list[list[float]] = [[] for _ in addresses]
    for _ in range(chosen.rounds):
        for rates, address in zip(found, addresses, strict=True):
            said = fleet.lab.run(node, _wrk(chosen.seconds, address))
            rates.append(float(RATE.findall(said)[0]))
    return found


def _beside_swarm(
    fleet: Fleet, node: str, service: str, chosen: argparse.Namespace
) -> list[list[float]]:
    """Return the rates of a container here, and of one of Swarm's."""
    name = f"tutti-shop_web_{node}_r1"
    pid = fleet.lab.run(node, f"podman inspect -f '{{{{.State.Pid}}}}' {name}")
    command = f"nsenter --net=/proc/{pid}/ns/net {_wrk(chosen.seconds, service)}"
    folder = fleet.folder / "s"
    ours: list[float] = []
    theirs: list[float] = []
    with swarm.swarm(folder, fleet.octet, 1, fleet.save_image()) as peer:
        place, address = overlay.lay(peer)
        measure.wait_quiet()
        for _ in range(chosen.rounds):
            ours.append(float(RATE.findall(fleet.lab.run(node, command))[0]))
            said = overlay.ask(place, _wrk(chosen.seconds, address))
            theirs.append(float(RATE.findall(said)[0]))
    return [theirs, ours]


def _report(
    same: list[list[float]], across: list[list[float]], overlaid: list[list[float]]
) -> Report:
    figures = [
        Figure(what=what, who=who, unit="/s", values=tuple(values))
        for what, rates in (("on one device", same), ("across devices", across))
        for who, values in zip(("by service", "by address"), rates, strict=True)
    ]
    figures += [
        Figure(what="from a container", who=who, unit="/s", values=tuple(values))
        for who, values in zip(("swarm's overlay", "tutti"), overlaid, strict=True)
    ]
    here, there, _ = (
        figures[at + 1].median / figures[at].median for at in range(0, len(figures), 2)
    )
    return Report(
        bench="net",
        figures=tuple(figures),
        targets=(
            Target(what="by address to by service", value=here, at_most=SAME_AT_MOST, unit="x"),
            Target(what="the same, across devices", value=there, at_most=ACROSS_AT_MOST, unit="x"),
        ),
    )
