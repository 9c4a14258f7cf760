"""Time a rolling update of three devices under constant load, against Swarm.

The image is already pulled; only an environment variable changes. Each device must be healthy for
``--healthy-for`` seconds before the next one starts. The time covers the whole ``edgectl deploy``.
*Overhead* is the time per device minus that wait.

Swarm gets three machines and one service with a host port, updated one task at a time by `service
update`. It does not wait for a task to stay healthy, so it is measured twice: with an equally long
delay between tasks, and without one.

Two clients send requests to each system throughout, each trying all three addresses. A request
fails if none of them responds.
"""

import argparse
import json
import time
from collections.abc import Callable
from pathlib import Path

from tests.bench import fleet as fleets
from tests.bench import measure, swarm
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.swarm import Swarm
from tests.support import clients
from tests.support.clients import Load

DEVICES = 3
BEYOND_AT_MOST = 2.0
COMPARED = "^rolling update"
TIMEOUT = 120.0
SERVICE = "web"
ROLLOUT = """
[rollout]
strategy = "rolling"
max_unavailable = 1
healthy_for = "{healthy_for:g}s"
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--swarm-rounds", type=int, default=5)
    parser.add_argument("--healthy-for", type=float, default=2.0, help="seconds")


def run_benchmark(args: argparse.Namespace) -> Report:
    """Measure rolling updates in Tutti, then in Swarm."""
    with fleets.fleet("--nodes", str(DEVICES)) as fleet:
        fleet.pull()
        ours, load = _measure_tutti(fleet, args)
    return _report(args, ours, load, _measure_swarm(args) if args.swarm_rounds else {})


def _measure_tutti(fleet: Fleet, args: argparse.Namespace) -> tuple[list[float], Load]:
    fleet.edgectl("deploy", fleet.web(SERVICE, DEVICES, health=True), "--yes")
    limits = ROLLOUT.format(healthy_for=args.healthy_for)
    with clients.load(fleet.addresses) as load:
        took = [
            _timed(
                lambda n=turn: fleet.edgectl("deploy", _next_manifest(fleet, n, limits), "--yes"),
                "tutti",
            )
            for turn in range(args.rounds)
        ]
    return took, load


def _next_manifest(fleet: Fleet, turn: int, limits: str) -> str:
    """Write the manifest of the next revision; return its path."""
    path = Path(fleet.web(SERVICE, DEVICES, health=True))
    text = path.read_text().replace('"hello"', f'"hello {turn}"')
    return fleet.lab.manifest(SERVICE, text + limits)


def _measure_swarm(args: argparse.Namespace) -> dict[str, tuple[list[float], Load]]:
    results = {}
    with fleets.fleet("--nodes", "1") as host_lab:
        archive = host_lab.save_image()
        with swarm.swarm(host_lab.folder / "s", host_lab.octet, DEVICES, archive) as peer:
            peer.docker(*peer.create(SERVICE, DEVICES, *swarm.HEALTH, *swarm.PUBLISH))
            peer.wait_converged(SERVICE, DEVICES)
            for variant, delay in (("same wait", args.healthy_for), ("no wait", 0.0)):
                with clients.load(peer.addresses) as load:
                    took = [
                        _timed(lambda n=turn, d=delay: _update(peer, n, d), "swarm")
                        for turn in range(args.swarm_rounds)
                    ]
                results[variant] = took, load
    return results


def _update(peer: Swarm, turn: int, delay: float) -> None:
    peer.docker(
        *("service", "update", "--detach", "--no-resolve-image", "--quiet"),
        *("--update-parallelism", "1", "--update-order", "stop-first"),
        *("--update-delay", f"{delay:g}s", "--update-monitor", "1s"),
        *("--env-add", f"GREETING=hello {delay} {turn}", SERVICE),
    )
    end = time.monotonic() + TIMEOUT
    while _state(peer) != "completed":
        if time.monotonic() > end:
            raise BenchFailed(f"swarm's update is {_state(peer)}")
        time.sleep(swarm.POLL_INTERVAL)


def _state(peer: Swarm) -> str:
    (service,) = json.loads(peer.docker("service", "inspect", SERVICE))
    return str(service.get("UpdateStatus", {}).get("State", "none"))


def _timed(change: Callable[[], object], who: str) -> float:
    measure.wait_quiet()
    began = time.monotonic()
    change()
    took = time.monotonic() - began
    measure.progress(f"{who}: {took:.2f} s")
    return took


def _request_counts(who: str, load: Load, suffix: str = "") -> list[Measurement]:
    counts = {
        "failed requests": load.failed,
        "successful requests": load.answered,
        "retries at another device": load.refused.total(),
    }
    return [
        Measurement(what=what + suffix, who=who, unit="", values=(count,))
        for what, count in counts.items()
    ]


def _report(
    args: argparse.Namespace,
    ours: list[float],
    load: Load,
    theirs: dict[str, tuple[list[float], Load]],
) -> Report:
    what = "rolling update of three devices"
    total = Measurement(what=what, who="tutti", unit="s", values=tuple(ours))
    beyond = Measurement(
        what="overhead per device, excluding healthy_for",
        who="tutti",
        unit="s",
        values=tuple((each - DEVICES * args.healthy_for) / DEVICES for each in ours),
    )
    targets = [
        Target(what=beyond.what, value=beyond.median, at_most=BEYOND_AT_MOST, unit="s"),
        Target(what="failed requests", value=load.failed, at_most=0, unit=""),
        Target(what="devices unavailable at once", value=load.most_refused, at_most=1, unit=""),
    ]
    figures = [total, beyond, *_request_counts("tutti", load)]
    for variant, (values, peer_load) in theirs.items():
        peer = Measurement(what=f"{what}, {variant}", who="swarm", unit="s", values=tuple(values))
        figures += [peer, *_request_counts("swarm", peer_load, f", {variant}")]
        targets.append(measure.ratio(f"{what}, relative to Swarm with {variant}", total, peer, 1.0))
    note = f"each device must be healthy for {args.healthy_for:g} s before the next is updated"
    return Report(bench="rollout", figures=tuple(figures), targets=tuple(targets), notes=(note,))
