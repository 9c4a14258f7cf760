"""Measure the overhead of connecting through a service address.

`wrk` runs on a device and measures new connections per second, each with one small response. It
alternates between the service address and the address of the container behind it. The container is
first on the same device, then on another one. Finally, container-to-service traffic is compared
with container-to-container traffic on Docker Swarm's overlay network, both on one machine.
"""

import argparse
import re

from tests.bench import fleet as fleets
from tests.bench import measure, overlay, swarm
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support.labs import wait

SAME_AT_MOST, ACROSS_AT_MOST = 1 / 0.85, 1 / 0.95
"""Maximum ratio of the direct connection rate to the rate through the service."""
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


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="duration of each round")


def run_benchmark(args: argparse.Namespace) -> Report:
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
        same = _compare(fleet, near, (service, own), args)
        across = _compare(fleet, far, (service, outside), args)
        overlaid = _compare_with_swarm(fleet, near, service, args)
    return _report(same, across, overlaid)


def _service(fleet: Fleet, node: str) -> str:
    hosts = fleet.lab.machine(node).glob("state/network/tutti-shop_web*/hosts")
    lines = next(iter(hosts)).read_text().splitlines()
    return next(line.split()[0] for line in lines if line.split()[1] == "db")


def _addresses(fleet: Fleet, node: str) -> tuple[str, str]:
    """Return the container's local address and the address that other devices use."""
    table = fleet.lab.run(node, "nft list map inet tutti inbound")
    template = '{{index .Config.Labels "tutti.address"}}'
    own = fleet.lab.run(node, f"podman inspect -f '{template}' tutti-shop_db.1_r1")
    match = re.search(rf"([\d.]+) : {re.escape(own)}\b", table)
    if match is None:
        raise BenchFailed(f"{own} has no address for neighbours")
    return own, match[1]


def _answers(fleet: Fleet, node: str, address: str) -> bool:
    ask = f"curl -s -o /dev/null -m 2 http://{address}/ && echo yes || true"
    return fleet.lab.run(node, ask) == "yes"


def _wrk(seconds: int, address: str) -> str:
    return f"wrk -t1 -c4 -d{seconds}s -H 'Connection: close' http://{address}/"


def _compare(
    fleet: Fleet, node: str, addresses: tuple[str, ...], args: argparse.Namespace
) -> list[list[float]]:
    """Return the connection rates for each address, measured alternately."""
    measure.wait_quiet()
    all_rates: list[list[float]] = [[] for _ in addresses]
    for _ in range(args.rounds):
        for rates, address in zip(all_rates, addresses, strict=True):
            output = fleet.lab.run(node, _wrk(args.seconds, address))
            rates.append(float(RATE.findall(output)[0]))
    return all_rates


def _compare_with_swarm(
    fleet: Fleet, node: str, service: str, args: argparse.Namespace
) -> list[list[float]]:
    """Return the connection rates from a Swarm container and from a Tutti container."""
    name = f"tutti-shop_web_{node}_r1"
    pid = fleet.lab.run(node, f"podman inspect -f '{{{{.State.Pid}}}}' {name}")
    command = f"nsenter --net=/proc/{pid}/ns/net {_wrk(args.seconds, service)}"
    folder = fleet.folder / "s"
    ours: list[float] = []
    theirs: list[float] = []
    with swarm.swarm(folder, fleet.octet, 1, fleet.save_image()) as peer:
        nsenter, address = overlay.start_pair(peer)
        measure.wait_quiet()
        for _ in range(args.rounds):
            ours.append(float(RATE.findall(fleet.lab.run(node, command))[0]))
            output = overlay.run_in_client(nsenter, _wrk(args.seconds, address))
            theirs.append(float(RATE.findall(output)[0]))
    return [theirs, ours]


def _report(
    same: list[list[float]], across: list[list[float]], overlaid: list[list[float]]
) -> Report:
    figures = [
        Measurement(what=what, who=who, unit="/s", values=tuple(values))
        for what, rates in (("on one device", same), ("across devices", across))
        for who, values in zip(("by service", "by address"), rates, strict=True)
    ]
    figures += [
        Measurement(what="from a container", who=who, unit="/s", values=tuple(values))
        for who, values in zip(("swarm's overlay", "tutti"), overlaid, strict=True)
    ]
    here, there, _ = (
        figures[at + 1].median / figures[at].median for at in range(0, len(figures), 2)
    )
    return Report(
        bench="net",
        figures=tuple(figures),
        targets=(
            Target(
                what="by address vs. by service, on one device",
                value=here,
                at_most=SAME_AT_MOST,
                unit="×",
            ),
            Target(
                what="by address vs. by service, across devices",
                value=there,
                at_most=ACROSS_AT_MOST,
                unit="×",
            ),
        ),
    )
