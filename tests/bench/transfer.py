"""Time `edgectl cp` and `port-forward` on a slow link, against a direct TCP connection.

The link has a router's queue of one second. It is that of a device with a `strict` replica, so even
the heartbeats and leases of the LAN share it with the transfer. Two probes measure their delay: a
TCP handshake, and the handshake of another remote call. That shares the connection to the broker
and waits for no window, like a relayed heartbeat.

Release 0.6.0 then copies smaller files in a lab of its own, so that its copies take about as long.
"""

import argparse
import hashlib
import json
import os
import random
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from unittest import mock

from edge.remote.frames import CALL_ID_BYTES
from edge.remote.handshake import KEY_BYTES, EphemeralKey
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.stream import HubFrameTransport
from tests.bench import measure
from tests.bench.board import releases
from tests.bench.board.releases import BASELINE
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import labs, transfers
from tests.support.transfers import REMOTE_FILE, SINK_PORT, SOURCE_PORT

RATIO_MAX = 1.3
BASELINE_UPLOAD_SHARE = 1 / 8
BASELINE_DOWNLOAD_SHARE = 1 / 2
PROBE_PAUSE_MAX = 0.1
"""A random pause keeps the probes from always meeting the same part of a window."""
IDLE_SECONDS = 3
CLOSED_PORT = 9
UPLOADED = "/tmp/uploaded"
DIRECTIONS = ("upload", "download")
type Action = Callable[[], object]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--megabytes", type=float, default=20)
    parser.add_argument("--mbit", type=float, default=20)
    parser.add_argument("--round-trip", type=int, default=150, help="in milliseconds")
    parser.add_argument("--rounds", type=int, default=2, help="copies in each direction")


def run_benchmark(args: argparse.Namespace) -> Report:
    baseline = releases.baseline()
    with releases.current().fleet("--nodes", "3", is_board=False) as fleet:
        figures = measure_fleet(fleet, args)
    with baseline.fleet("--nodes", "3", is_board=False) as fleet:
        figures += measure_fleet(fleet, args, is_baseline=True)
    return Report(bench="transfer", figures=tuple(figures), targets=tuple(_targets(figures)))


def measure_fleet(
    fleet: Fleet, args: argparse.Namespace, *, is_baseline: bool = False
) -> list[Measurement]:
    manifest = fleet.lab.manifest("files", transfers.MANIFEST + 'failover = "strict"\n')
    fleet.edgectl("deploy", manifest, "--yes")
    node = json.loads(fleet.edgectl("ps", "files", "-o", "json"))[0]["node"]
    address = fleet.lab.address(node)
    shares = (BASELINE_UPLOAD_SHARE, BASELINE_DOWNLOAD_SHARE) if is_baseline else (1, 1)
    sent, stored = (os.urandom(int(args.megabytes * 1e6 * share)) for share in shares)
    (fleet.folder / "sent").write_bytes(sent)
    (fleet.folder / "stored").write_bytes(stored)
    fleet.edgectl("cp", "stored", REMOTE_FILE)
    _shape_link(fleet, node, args)
    with ExitStack() as stack:
        broker = stack.enter_context(_handshakes(fleet, node))
        timer = Timer({"link": partial(_connect, address), "broker": broker})
        before = _running_processes(fleet)
        who = BASELINE if is_baseline else "cp"
        for _ in range(args.rounds):
            timer.run("upload", who, partial(fleet.edgectl, "cp", "sent", f"files:{UPLOADED}"))
            timer.run("download", who, partial(fleet.edgectl, "cp", REMOTE_FILE, "copy"))
        if not is_baseline:
            for what, port, move, content in (
                ("upload", SINK_PORT, transfers.upload, sent),
                ("download", SOURCE_PORT, transfers.download, stored),
            ):
                process = fleet.spawn("port-forward", "files", f"0:{port}")
                with transfers.forwarded_address(process) as forwarded:
                    timer.run(what, "port-forward", partial(move, forwarded, content))
        if _running_processes(fleet) != before:
            raise BenchFailed("the strict replica lost its lease during a transfer")
        _verify_copies(fleet, sent, stored)
        if not is_baseline:
            timer.run("upload", "direct", partial(transfers.upload, (address, SINK_PORT), sent))
            source = (address, SOURCE_PORT)
            timer.run("download", "direct", partial(transfers.download, source, stored))
    return timer.figures()


def _verify_copies(fleet: Fleet, sent: bytes, stored: bytes) -> None:
    digest = fleet.edgectl("exec", "files", "--", "sha256sum", UPLOADED).split()[0]
    if digest != hashlib.sha256(sent).hexdigest() or (fleet.folder / "copy").read_bytes() != stored:
        raise BenchFailed("a copy differs from the original")


def _shape_link(fleet: Fleet, node: str, args: argparse.Namespace) -> None:
    fleet.lab.lab("delay", node, f"{args.round_trip // 2}ms")
    machine = fleet.layout.machine(node)
    limit = ("root", "tbf", "rate", f"{args.mbit}mbit", "burst", "8k", "latency", "1s")
    ends = {machine.namespace: "eth0", fleet.layout.switch_namespace: machine.port}
    for namespace, interface in ends.items():
        measure.run(("tc", "-n", namespace, "qdisc", "add", "dev", interface, *limit))
    # TCP would take many seconds to forget what the old connection to the broker has measured.
    fleet.lab.lab("restart", node)
    command = ("exec", "files", "--", "true")
    labs.wait(lambda: fleet.lab.edgectl(*command, code=None).returncode == 0, "the new connection")


def _running_processes(fleet: Fleet) -> set[int]:
    return {each["State"]["Pid"] for each in fleet.containers("files")} - {0}


def _connect(address: str) -> None:
    with suppress(ConnectionRefusedError):
        socket.create_connection((address, CLOSED_PORT)).close()


@contextmanager
def _handshakes(fleet: Fleet, node: str) -> Iterator[Action]:
    """Yield a function that begins a remote call, and returns when the device has answered."""
    with (
        mock.patch.dict(os.environ, fleet.environment),
        open_fleet() as opened,
        closing(opened.new_hub_client()) as hub,
    ):
        key = EphemeralKey(os.urandom(KEY_BYTES))

        def shake_hands() -> None:
            transport = HubFrameTransport(node, os.urandom(CALL_ID_BYTES), hub, hub)
            call_client.shake_hands(opened, transport, key, "describe", "")

        shake_hands()
        yield shake_hands


class Timer:
    """Times transfers, and by how much each lengthens the round trips of some probes."""

    def __init__(self, probes: Mapping[str, Action]) -> None:
        self._probes = probes
        self._samples: dict[tuple[str, str, str], list[float]] = defaultdict(list)
        measure.wait_quiet()
        _, round_trips = self._probe_during(partial(time.sleep, IDLE_SECONDS))
        self._idle = {name: min(values) for name, values in round_trips.items()}

    def run(self, what: str, who: str, action: Action) -> None:
        seconds, round_trips = self._probe_during(action)
        measure.progress(f"{who} {what}: {seconds:.1f} s")
        if who != BASELINE:  # its files are smaller
            self._samples[what, who, "s"].append(seconds)
        for name, values in round_trips.items():
            delays = (1e3 * (each - self._idle[name]) for each in values)
            self._samples[f"{what}: {name} delay", who, "ms"] += delays

    def figures(self) -> list[Measurement]:
        return [
            Measurement(what=what, who=who, unit=unit, values=tuple(values))
            for (what, who, unit), values in self._samples.items()
        ]

    def _probe_during(self, action: Action) -> tuple[float, dict[str, list[float]]]:
        """Return the seconds that an action takes, and each probe's round trips meanwhile."""
        is_done = threading.Event()

        def repeat(probe: Action) -> list[float]:
            round_trips = [_seconds(probe)]
            while not is_done.wait(random.uniform(0, PROBE_PAUSE_MAX)):
                round_trips.append(_seconds(probe))
            return round_trips

        with ThreadPoolExecutor() as pool:
            probing = {name: pool.submit(repeat, probe) for name, probe in self._probes.items()}
            try:
                seconds = _seconds(action)
            finally:
                is_done.set()
            return seconds, {name: future.result() for name, future in probing.items()}


def _seconds(action: Action) -> float:
    began_at = time.monotonic()
    action()
    return time.monotonic() - began_at


def _targets(figures: list[Measurement]) -> Iterator[Target]:
    find = partial(releases.find_figure, figures)
    for what in DIRECTIONS:
        for who in ("cp", "port-forward"):
            name = f"{who} {what} / direct"
            yield measure.ratio(name, find(what, who), find(what, "direct"), RATIO_MAX)
        delay = f"{what}: broker delay"
        ours, theirs = (find(delay, who).percentile(0.95) for who in ("cp", BASELINE))
        name = f"cp {delay} at p95, against {BASELINE}"
        yield Target(what=name, value=ours, at_most=theirs, unit="ms")
