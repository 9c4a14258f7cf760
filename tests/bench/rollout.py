"""Time a rolling update of three devices under constant load, against Swarm.

The image is already pulled; only an environment variable changes. Each device must be healthy for
``--healthy-for`` seconds before the next one starts. The time covers the whole ``edgectl deploy``.
*Overhead* is the time per device minus that wait.

Swarm gets three machines and one service with a host port, updated one task at a time by `service
update`. It does not wait for a task to stay healthy, so it is measured twice: with an equally long
delay between tasks, and without one. It reports an update as completed only after a monitoring
period that follows the last delay, and that is a second longer than the delay. So the two systems
are compared by the time until the last new container starts, as Podman and Docker record it.

Two clients send requests to each system throughout, each trying all three addresses. A request
fails if none of them responds.
"""

import argparse
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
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


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateTimes:
    """Seconds after the command began."""

    last_started: float
    reported: float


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


def _measure_tutti(fleet: Fleet, args: argparse.Namespace) -> tuple[list[UpdateTimes], Load]:
    def list_start_times() -> list[float]:
        return fleets.started_at([e for e in fleet.containers(SERVICE) if e["State"]["Running"]])

    fleet.edgectl("deploy", fleet.web(SERVICE, DEVICES, health=True), "--yes")
    limits = ROLLOUT.format(healthy_for=args.healthy_for)
    with clients.load(fleet.addresses) as load:
        took = [
            _timed(
                lambda n=turn: fleet.edgectl("deploy", _next_manifest(fleet, n, limits), "--yes"),
                list_start_times,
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


def _measure_swarm(args: argparse.Namespace) -> dict[str, tuple[list[UpdateTimes], Load]]:
    results = {}
    with fleets.fleet("--nodes", "1") as host_lab:
        archive = host_lab.save_image()
        with swarm.swarm(host_lab.folder / "s", host_lab.octet, DEVICES, archive) as peer:
            peer.docker(*peer.create(SERVICE, DEVICES, *swarm.HEALTH, *swarm.PUBLISH))
            peer.wait_converged(SERVICE, DEVICES)
            for variant, delay in (("same wait", args.healthy_for), ("no wait", 0.0)):
                with clients.load(peer.addresses) as load:
                    took = [
                        _timed(
                            lambda n=turn, d=delay: _update(peer, n, d), peer.running_at, "swarm"
                        )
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


def _timed(
    change: Callable[[], object], list_start_times: Callable[[], list[float]], who: str
) -> UpdateTimes:
    measure.wait_quiet()
    began = time.time()
    change()
    reported = time.time() - began
    starts = [each - began for each in list_start_times()]
    if len(starts) != DEVICES or min(starts) < 0:
        raise BenchFailed(f"{who} has not replaced all containers: {starts}")
    measure.progress(f"{who}: {reported:.2f} s")
    return UpdateTimes(last_started=max(starts), reported=reported)


def _durations(who: str, updates: list[UpdateTimes], suffix: str = "") -> list[Measurement]:
    rows = {
        "rolling update of three devices": tuple(each.reported for each in updates),
        "until the last new container starts": tuple(each.last_started for each in updates),
    }
    return [Measurement(what=k + suffix, who=who, unit="s", values=e) for k, e in rows.items()]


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
    ours: list[UpdateTimes],
    load: Load,
    theirs: dict[str, tuple[list[UpdateTimes], Load]],
) -> Report:
    total, started = _durations("tutti", ours)
    beyond = Measurement(
        what="overhead per device, excluding healthy_for",
        who="tutti",
        unit="s",
        values=tuple((each - DEVICES * args.healthy_for) / DEVICES for each in total.values),
    )
    targets = [
        Target(what=beyond.what, value=beyond.median, at_most=BEYOND_AT_MOST, unit="s"),
        Target(what="failed requests", value=load.failed, at_most=0, unit=""),
        Target(what="devices unavailable at once", value=load.most_refused, at_most=1, unit=""),
    ]
    figures = [total, started, beyond, *_request_counts("tutti", load)]
    for variant, (updates, peer_load) in theirs.items():
        peer_total, peer_started = _durations("swarm", updates, f", {variant}")
        figures += [peer_total, peer_started, *_request_counts("swarm", peer_load, f", {variant}")]
        what = f"{started.what}, relative to Swarm with {variant}"
        targets.append(measure.ratio(what, started, peer_started, 1.0))
    note = f"each device must be healthy for {args.healthy_for:g} s before the next is updated"
    return Report(bench="rollout", figures=tuple(figures), targets=tuple(targets), notes=(note,))
