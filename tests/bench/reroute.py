"""Calls by name while replicas are replaced and moved: how many fail.

Four clients on a device call a service of three replicas all the time, each call a new
connection, while new versions come (by turns, with a canary first, as a second set that
is promoted) and a device is drained. Beside that a container asks DNS for its name.
At last the hub is cut off and devices are lost: how long after a new replica answers do
calls by name reach it?
"""

import argparse
import json
import shlex
import sys
import threading
import time
from pathlib import Path

from edge.ctl.lab.lab_fleet import LabFleet
from edge.lab.controller import LabController
from edge.lab.layout import BROKER, HUB
from tests.bench import answers, caller, measure
from tests.bench import fleet as fleets
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support.labs import wait

CALLS = 50_000
QUESTIONS = 2000
DNS_AT_MOST = 2.0  # ms
LATE_AT_MOST = 0.2
PORT = 8090
BEGINS_WITHIN, SETTLES_FOR = 2.0, 15.0
ONE = """
name = "one"

[workload.db]
image = "{image}"
serves = [80]
ports = ["8090:80"]
health = {{ http = "http://:80/healthz", every = "500ms" }}

[workload.watch]
image = "{image}"
every = "*"
network = "host"
command = ["sleep", "99999"]
"""
SHOP = """
name = "shop"

[workload.db]
image = "{image}"
replicas = 3
serves = [80]
env = {{ TURN = "{turn}" }}
health = {{ http = "http://:80/healthz", every = "500ms" }}

[workload.web]
image = "{image}"
every = "*"

[workload.watch]
image = "{image}"
every = "*"
network = "host"
command = ["sleep", "99999"]

[rollout]
strategy = {strategy}
healthy_for = "2s"
"""
BLUE_GREEN = '"blue-green"\norder = "start-first"\nkeep_for = "2s"'
ASK = """
import socket, struct, time
name = b"".join(bytes([len(p)]) + p for p in b"db.shop.internal".split(b".")) + b"\\0"
took = []
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
    asking.settimeout(5)
    for number in range({count}):
        head = struct.pack(">6H", number & 65535, 256, 1, 0, 0, 0)
        began = time.perf_counter()
        asking.sendto(head + name + b"\\0\\1\\0\\1", ("240.0.0.1", 53))
        answer = asking.recv(512)
        took.append(time.perf_counter() - began)
        assert answer[6:8] == b"\\0\\1", answer
print(*took)
"""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how many."""
    parser.add_argument("--calls", type=int, default=CALLS, help="at least")
    parser.add_argument("--losses", type=int, default=5, help="of a device")


def measured(chosen: argparse.Namespace) -> Report:
    """Change a fleet of three, again and again, until there were enough calls."""
    with fleets.fleet("--nodes", "3") as fleet:
        fleet.pull()
        _deploy(fleet, 0, '"rolling"')
        address = _address(fleet)
        ask = f"curl -s -o /dev/null -m 2 http://{address}/ && echo yes || true"
        wait(lambda: fleet.lab.run("n1", ask) == "yes", "the service to answer")
        asked = _questions(fleet)
        called, turns = {"answered": 0}, 0
        while sum(called.values()) < chosen.calls:
            turns += 1
            found = _called(fleet, address, turns)
            called = {k: called.get(k, 0) + found.get(k, 0) for k in called | found}
            measure.progress(f"turn {turns}: {called}")
        late = _lose(fleet, chosen.losses)
    return _report(called, turns, asked, late)


def _deploy(fleet: Fleet, turn: int, strategy: str) -> None:
    text = SHOP.format(image=fleet.image, turn=turn, strategy=strategy)
    fleet.edgectl("deploy", fleet.lab.manifest("shop", text), "--yes")


def _address(fleet: Fleet) -> str:
    (row,) = json.loads(fleet.edgectl("net", "db", "-o", "json"))
    return str(row["address"])


def _called(fleet: Fleet, address: str, turn: int) -> dict[str, int]:
    """Return how calls from a device ended while everything else changed."""
    until, said = fleet.folder / "calling", list[str]()
    until.touch()
    words = shlex.join((sys.executable, caller.__file__, address, str(until)))
    calling = threading.Thread(target=lambda: said.append(fleet.lab.run("n1", words)))
    calling.start()
    try:
        _deploy(fleet, 3 * turn, '"rolling"')
        _deploy(fleet, 3 * turn + 1, '"canary"')
        _deploy(fleet, 3 * turn + 2, BLUE_GREEN)
        fleet.edgectl("rollout", "promote", "shop", "--yes")
        fleet.edgectl("rollout", "watch", "shop")
        fleet.edgectl("node", "drain", "n2", "--wait")
        fleet.edgectl("node", "uncordon", "n2")
    finally:
        until.unlink()
        calling.join()
    if not said:
        raise BenchFailed("the clients said nothing")
    return dict(json.loads(said[0]))


def _lose(fleet: Fleet, losses: int) -> list[float]:
    """Return how much later than itself a replica elsewhere is reached by name."""
    fleet.edgectl("delete", "shop")
    text = ONE.format(image=fleet.image)
    fleet.edgectl("deploy", fleet.lab.manifest("one", text), "--yes")
    (row,) = json.loads(fleet.edgectl("net", "one/db", "-o", "json"))
    lab = LabFleet(LabController(fleet.layout), measure.progress)
    for machine in (HUB, BROKER):
        lab.substrate.cut(machine)
    addresses = {each.name: each.address for each in fleet.layout.nodes}
    found: list[float] = []
    for _ in range(losses):
        time.sleep(SETTLES_FOR)
        has = next(n for n, at in addresses.items() if answers.answers(at, PORT))
        others = sorted(addresses.keys() - {has})
        places = " ".join(addresses[each] for each in others)
        script = Path(caller.__file__).with_name("follow.py")
        program = shlex.join((sys.executable, str(script)))
        words = f"{program} {row['address']} {PORT} {places}"
        said: list[str] = []
        asking = threading.Thread(
            target=lambda w=words, o=others, s=said: s.append(fleet.lab.run(o[0], w))
        )
        asking.start()
        time.sleep(BEGINS_WITHIN)
        lab.substrate.cut(has)
        lab.substrate.kill(has)
        asking.join()
        found.append(float(said[0]))
        lab.boot(has)
        lab.substrate.heal(has)
    return found


def _questions(fleet: Fleet) -> list[float]:
    """Return how long DNS took, asked from inside a container."""
    pid = fleet.lab.run("n1", "podman inspect -f '{{.State.Pid}}' tutti-shop_web_n1_r1")
    script = fleet.folder / "ask.py"
    script.write_text(ASK.format(count=QUESTIONS))
    words = f"nsenter --net=/proc/{pid}/ns/net {shlex.quote(sys.executable)} {script}"
    return [1000 * float(each) for each in fleet.lab.run("n1", words).split()]


def _report(called: dict[str, int], turns: int, asked: list[float], late: list[float]) -> Report:
    values = tuple(asked)
    figure = Figure(what="a name, by DNS", who="dnsmasq", unit="ms", values=values)
    failed = sum(called.values()) - called["answered"]
    slowest = sorted(asked)[len(asked) * 99 // 100]
    return Report(
        bench="reroute",
        figures=(figure, Figure(what="after a loss", who="by name", unit="s", values=tuple(late))),
        targets=(
            Target(what="failed calls", value=failed, at_most=0, unit=""),
            Target(what="DNS, p99", value=slowest, at_most=DNS_AT_MOST, unit="ms"),
            Target(what="by name", value=max(late), at_most=LATE_AT_MOST, unit="s"),
        ),
        notes=(f"{sum(called.values())} calls in {turns} turns: {called}",),
    )
