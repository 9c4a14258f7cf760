"""Time `edgectl port-forward` and `cp` on a slow link, against a direct TCP connection.

The link has a router's queue of one second. It is that of a device with a `strict`
replica, so even the heartbeats and leases of the LAN share it with the transfer. Two probes measure
their delay: a TCP handshake, and a line in an `exec` session. The line shares the connection to the
broker, as relayed heartbeats do.
"""

import argparse
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import transfers
from tests.support.transfers import REMOTE_FILE, SINK_PORT, SOURCE_PORT

RATIO_MAX = 1.3
DELAY_MAX = 0.1
"""Seconds that a transfer may add to a probe's round trip, besides sending `QUEUED_BITS`."""
QUEUED_BITS = 3 * 16 * 1024 * 8
PROBE_INTERVAL = 0.2
CLOSED_PORT = 9
type Action = Callable[[], object]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--megabytes", type=float, default=20)
    parser.add_argument("--mbit", type=float, default=20)
    parser.add_argument("--round-trip", type=int, default=150, help="in milliseconds")


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "3") as fleet:
        return measure_fleet(fleet, args)


def measure_fleet(fleet: Fleet, args: argparse.Namespace) -> Report:
    manifest = fleet.lab.manifest("files", transfers.MANIFEST + 'failover = "strict"\n')
    fleet.edgectl("deploy", manifest, "--yes")
    node = json.loads(fleet.edgectl("ps", "files", "-o", "json"))[0]["node"]
    address = fleet.lab.address(node)
    content = os.urandom(int(args.megabytes * 1e6))
    (fleet.folder / "blob").write_bytes(content)
    _shape_link(fleet, node, args)
    with ExitStack() as stack:
        sink, source = (
            stack.enter_context(
                transfers.forwarded_address(fleet.spawn("port-forward", "files", f"0:{port}"))
            )
            for port in (SINK_PORT, SOURCE_PORT)
        )
        probes = {"link": partial(_connect, address), "broker": stack.enter_context(_echo(fleet))}
        actions: dict[tuple[str, str], Action] = {
            ("idle", ""): partial(time.sleep, 3),
            ("upload", "cp"): partial(fleet.edgectl, "cp", "blob", REMOTE_FILE),
            ("upload", "port-forward"): partial(transfers.upload, sink, content),
            ("download", "cp"): partial(fleet.edgectl, "cp", REMOTE_FILE, "copy"),
            ("download", "port-forward"): partial(transfers.download, source, content),
        }
        measure.wait_quiet()
        before = _running_processes(fleet)
        figures = [e for name, action in actions.items() for e in _time(*name, action, probes)]
        if _running_processes(fleet) != before:
            raise BenchFailed("the strict replica lost its lease during a transfer")
        upload = partial(transfers.upload, (address, SINK_PORT), content)
        download = partial(transfers.download, (address, SOURCE_PORT), content)
        figures += _time("upload", "direct", upload, probes)
        figures += _time("download", "direct", download, probes)
    if (fleet.folder / "copy").read_bytes() != content:
        raise BenchFailed("the copy differs from the original")
    targets = tuple(_targets(figures, args.mbit))
    return Report(bench="transfer", figures=tuple(figures), targets=targets)


def _shape_link(fleet: Fleet, node: str, args: argparse.Namespace) -> None:
    fleet.lab.lab("delay", node, f"{args.round_trip // 2}ms")
    machine = fleet.layout.machine(node)
    limit = ("root", "tbf", "rate", f"{args.mbit}mbit", "burst", "8k", "latency", "1s")
    ends = {machine.namespace: "eth0", fleet.layout.switch_namespace: machine.port}
    for namespace, interface in ends.items():
        measure.run(("tc", "-n", namespace, "qdisc", "add", "dev", interface, *limit))


def _running_processes(fleet: Fleet) -> set[int]:
    return {each["State"]["Pid"] for each in fleet.containers("files")} - {0}


def _connect(address: str) -> None:
    with suppress(ConnectionRefusedError):
        socket.create_connection((address, CLOSED_PORT)).close()


@contextmanager
def _echo(fleet: Fleet) -> Iterator[Action]:
    command = (*fleet.command, "exec", "-i", "files", "--", "cat")
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=fleet.environment, bufsize=0
    ) as cat:

        def echo() -> None:
            assert cat.stdin is not None
            assert cat.stdout is not None
            cat.stdin.write(b"\n")
            if not cat.stdout.read(1):
                raise BenchFailed("the exec session has ended")

        echo()
        yield echo


def _seconds(action: Action) -> float:
    began_at = time.monotonic()
    action()
    return time.monotonic() - began_at


def _time(what: str, who: str, action: Action, probes: Mapping[str, Action]) -> list[Measurement]:
    samples: dict[str, list[float]] = {}
    with ThreadPoolExecutor() as pool:
        duration = pool.submit(_seconds, action)
        while not (samples and duration.done()):
            time.sleep(PROBE_INTERVAL)
            for name, probe in probes.items():
                samples.setdefault(f"{what}: {name} round trip", []).append(_seconds(probe))
    samples = {what: [duration.result()], **samples}
    return [Measurement(what=k, who=who, unit="s", values=tuple(v)) for k, v in samples.items()]


def _targets(figures: list[Measurement], mbit: float) -> Iterator[Target]:
    medians = {(each.what, each.who): each.median for each in figures}
    for figure in (each for each in figures if each.who in {"cp", "port-forward"}):
        name = f"{figure.who} {figure.what}"
        if probe := figure.what.partition(": ")[2]:
            added = figure.percentile(0.95) - medians[f"idle: {probe}", ""]
            limit = DELAY_MAX + QUEUED_BITS / (mbit * 1e6)
            yield Target(what=f"{name}, added at p95", value=added, at_most=limit, unit="s")
        else:
            ratio = figure.median / medians[figure.what, "direct"]
            yield Target(what=f"{name} / direct", value=ratio, at_most=RATIO_MAX, unit="×")
