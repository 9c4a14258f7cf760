"""Compare an idle device with 20 schedules and 5 functions to a typical and an empty one.

The three devices form one site and are measured over the same period. The schedules are daily, in a
time zone with daylight saving, and none is due. Three functions are triggered by MQTT and two by
HTTP; each has run once. The typical device has five services, with an HTTP probe every ten seconds.
The processes counted are edge-node and one conmon per running container.
"""

import argparse
import time
from datetime import UTC, datetime

from tests.bench import fleet as fleets
from tests.bench import idle, messages, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support.labs import wait

SCHEDULES, TOPICS, PORTS = 20, 3, (8095, 8096)
WHO = ("jobs", "services", "empty")
WORKLOAD = """
[workload.w{number}]
image = "REGISTRY/web:1"
every = "has={name}"
resources = {{ memory = "32MiB" }}
{more}
"""
JOB = 'command = ["sh", "-c", "exit 0"]\nrun = {{ {} }}'
SERVICE = 'health = { http = "http://:80/healthz", every = "10s" }'

add_arguments = idle.add_arguments


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", str(len(WHO))) as fleet:
        _deploy_workloads(fleet)
        time.sleep(idle.SETTLE_TIME)
        pids = {
            who: {fleet.agent(node.name), *fleet.monitors(node)}
            for who, node in zip(WHO, fleet.layout.nodes, strict=True)
        }
        before = {who: usage.cpu(pids[who]) for who in WHO}
        time.sleep(args.seconds)
        share = idle.PER_CENT / args.seconds
        cpu = {who: (usage.cpu(pids[who]) - before[who]) * share for who in WHO}
        memory = {who: usage.memory(pids[who]).alone for who in WHO}
        if services := fleet.services():
            raise BenchFailed(f"Podman's service runs on an idle device: {services}")
    results = (
        ("memory, shared pages counted once", memory, idle.MEMORY_AT_MOST, "MiB"),
        ("CPU, of one core", cpu, idle.CPU_AT_MOST, "%"),
    )
    return Report(
        bench="schedules",
        figures=tuple(
            Measurement(what=what, who=who, unit=unit, values=(values[who],))
            for what, values, _, unit in results
            for who in WHO
        ),
        targets=tuple(
            Target(what=what, value=values["jobs"], at_most=limit, unit=unit)
            for what, values, limit, unit in results
        ),
        notes=(f"over {args.seconds:g} s",),
    )


def _deploy_workloads(fleet: Fleet) -> None:
    url, hour = messages.broker(fleet), (datetime.now(UTC).hour + 12) % 24
    triggers = (
        *(f'topic = "{url}/bench"' for _ in range(TOPICS)),
        *(f'at = "{n} {hour} * * *", zone = "Europe/Berlin"' for n in range(SCHEDULES)),
    )
    http_jobs = [JOB.format(f"http = {each}") + f"\nports = [{each}]" for each in PORTS]
    _deploy(fleet, "n1", "jobs", [*map(JOB.format, triggers), *http_jobs])
    _deploy(fleet, "n2", "services", [SERVICE] * idle.WORKLOADS)
    wait(lambda: messages.subscribers(fleet) >= TOPICS, "the functions to subscribe")
    fleet.lab.run("n3", f"mosquitto_pub -L {url}/bench -q 1 -m hello")
    for port in PORTS:
        fleet.lab.run("n3", f"curl -fsS -d hello http://{fleet.addresses[0]}:{port}/")
    wait(lambda: len(fleet.lab.rows("runs")) == TOPICS + len(PORTS), "each function to run once")


def _deploy(fleet: Fleet, node: str, name: str, workloads: list[str]) -> None:
    fleet.edgectl("node", "label", node, f"has={name}")
    text = "".join(
        WORKLOAD.format(number=number, name=name, more=more)
        for number, more in enumerate(workloads)
    )
    path = fleet.lab.manifest(name, f'name = "{name}"\n{text}')
    fleet.edgectl("deploy", path, "--yes")
