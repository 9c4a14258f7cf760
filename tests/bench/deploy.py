"""Time a deploy of three containers to three devices, against plain Podman and Swarm.

Tutti, the baseline (plain ``podman create`` and ``podman start``) and Docker Swarm run in rotating
order, with the same image, limits and published port. Tutti is measured with and without the
`edgectl` command server; the operator's key is unlocked in the key agent both times. The image is
already pulled and the daemons are warm. Podman's API service is stopped, as on an idle device.

*Running* is the latest of the three start times reported by Podman or Docker. *Answering* is when
the last container first returns HTTP 200, polled from outside every 10 ms. *Accepted* is when the
hub began to verify the deployment, according to its database. *Healthy* is what each tool waits
for: ``edgectl deploy`` returns, or Swarm's tasks are in the state running. Everything runs on one
host with one clock.

With ``--baseline``, release 0.6.0 takes the place of Podman and Swarm, in a lab of its own. Each
deploy is then followed by an update of the three devices, which changes an environment variable.
"""

import argparse
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from edge.tools.ctl.command_server import client, server
from edge.tools.image.package.debian import EDGECTL_PACKAGE
from tests.bench import fleet as fleets
from tests.bench import http_probe, hub_database, measure, packages, podman_baseline, swarm, usage
from tests.bench.board import releases
from tests.bench.board.releases import BASELINE
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report
from tests.bench.swarm import Swarm

REPLICAS = 3
TIMEOUT = 60.0
PODMAN_AT_MOST = 1.15
PODMAN_WITHOUT_SERVER_AT_MOST = 1.5
SWARM_AT_MOST = 0.8
BASELINE_AT_MOST = 1.1
SETTLE_TIME = 2.0  # seconds; the daemons keep cleaning up for a while after a removal
WARM_UP = 1  # rounds that are discarded, because the first creates Podman's and Docker's networks
WITH_SERVER, WITHOUT_SERVER = "tutti", "tutti direct"
MILESTONES = {
    "accepted": "command start to accepted by the hub",
    "running": "command start to containers running",
    "answering": "command start to first HTTP responses",
    "healthy": "command start to reported healthy",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployTimes:
    """Milestones of one deploy, in seconds after the command started; None if not applicable."""

    running: float
    answering: float
    accepted: float | None = None
    healthy: float | None = None


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--health", action="store_true", help="with a health check")
    parser.add_argument("--baseline", action="store_true", help=f"compare with release {BASELINE}")


def run_benchmark(args: argparse.Namespace) -> Report:
    if args.baseline:
        return _compare_with_baseline(args.rounds, health=args.health)
    with _start_clusters() as (fleet, peer):
        systems: dict[str, Callable[[int], DeployTimes]] = {
            WITH_SERVER: lambda turn: _measure_tutti(fleet, turn, health=args.health),
            WITHOUT_SERVER: lambda turn: _measure_without_server(fleet, turn, health=args.health),
            "podman": lambda turn: _measure_podman(fleet, turn),
            "swarm": lambda turn: _measure_swarm(peer, turn, health=args.health),
        }
        turns: dict[str, list[DeployTimes]] = {name: [] for name in systems}
        for turn in range(WARM_UP + args.rounds):
            for name in _order(tuple(systems), turn):
                time.sleep(SETTLE_TIME)
                fleet.wait_cold()
                measure.wait_quiet()
                turns[name].append(systems[name](turn))
            measure.progress(f"round {turn}: {_format_round(turns)}")
    return _report({name: results[WARM_UP:] for name, results in turns.items()})


def _compare_with_baseline(rounds: int, *, health: bool) -> Report:
    values: dict[tuple[str, str], list[float]] = {}
    with ExitStack() as stack:
        labs = {}
        for release in (releases.current(), releases.baseline()):
            fleet = stack.enter_context(release.fleet("--nodes", str(REPLICAS), is_board=False))
            fleet.pull()
            fleet.edgectl("key", "unlock")
            stack.callback(fleet.edgectl, "key", "lock")
            labs[release.name] = fleet
        for turn in range(WARM_UP + rounds):
            for name in _order(tuple(labs), turn):
                times = _measure_deploy_and_update(labs[name], f"bench{turn}", health=health)
                measure.progress(f"round {turn}: {name} {[round(e, 2) for e in times.values()]} s")
                for what, seconds in times.items():
                    values.setdefault((what, name), []).append(seconds)
    figures = {key: _measurement(*key, each[WARM_UP:]) for key, each in sorted(values.items())}
    targets = (
        measure.ratio(
            f"{what}, relative to {BASELINE}",
            figures[what, releases.CURRENT],
            figures[what, BASELINE],
            BASELINE_AT_MOST,
        )
        for what in (MILESTONES["running"], MILESTONES["healthy"])
    )
    return Report(bench="deploy", figures=tuple(figures.values()), targets=tuple(targets))


def _measure_deploy_and_update(fleet: Fleet, name: str, *, health: bool) -> dict[str, float]:
    manifest = Path(fleet.folder, fleet.web(name, REPLICAS, health=health))
    running, healthy = _time_command(fleet, name, manifest)
    manifest.write_text(manifest.read_text().replace('"hello"', '"hello again"'))
    _, updated = _time_command(fleet, name, manifest)
    fleet.remove(name)
    return {
        MILESTONES["running"]: running,
        MILESTONES["healthy"]: healthy,
        "update of three devices to reported healthy": updated,
    }


def _time_command(fleet: Fleet, name: str, manifest: Path) -> tuple[float, float]:
    """Deploy to idle devices; return the seconds until all containers run, and until it ends."""
    time.sleep(SETTLE_TIME)
    fleet.wait_cold()
    measure.wait_quiet()
    began = time.time()
    command = fleet.spawn("deploy", str(manifest), "--yes")
    _, stderr = command.communicate(timeout=TIMEOUT)
    ended = time.time()
    if command.returncode:
        raise BenchFailed(f"cannot deploy: {stderr}{fleet.lab.logs()}")
    containers = [each for each in fleet.containers(name) if each["State"]["Running"]]
    return _last(fleets.started_at(containers)) - began, ended - began


def _order(systems: tuple[str, ...], turn: int) -> tuple[str, ...]:
    """Rotate the order of the systems, so that a different one goes first each round."""
    first = turn % len(systems)
    return systems[first:] + systems[:first]


@contextmanager
def _start_clusters() -> Iterator[tuple[Fleet, Swarm]]:
    """Start a fleet and a Swarm of three machines each, with the image already pulled."""
    with fleets.fleet("--nodes", str(REPLICAS)) as fleet:
        fleet.pull()
        archive = fleet.save_image()
        folder = fleet.folder / "s"
        with swarm.swarm(folder, fleet.octet, REPLICAS, archive) as peer:
            measure.progress("swarm is up")
            fleet.edgectl("key", "unlock")  # starts the command server, as frequent users do
            try:
                yield fleet, peer
            finally:
                fleet.edgectl("key", "lock")


def _server_socket(fleet: Fleet) -> Path:
    return Path(fleet.environment["EDGE_HOME"], client.SOCKET_NAME)


def _measure_without_server(fleet: Fleet, turn: int, *, health: bool) -> DeployTimes:
    """Hide the command server's socket, so that edgectl runs the deploy in its own process."""
    address = _server_socket(fleet)
    hidden = address.rename(address.with_suffix(".hidden"))
    try:
        return _measure_tutti(fleet, turn, health=health, use_server=False)
    finally:
        hidden.rename(address)


def _check_server_use(fleet: Fleet, command: subprocess.Popen[str], *, expected: bool) -> None:
    """Check whether the command server runs a command; edgectl falls back without a message."""
    most = 0
    end = time.monotonic() + TIMEOUT
    while command.poll() is None and most <= 1 and time.monotonic() < end:
        pids = usage.find_processes(server.__name__, str(_server_socket(fleet)))
        if not most:
            for pid in (command.pid, *pids):
                packages.check_process(pid, EDGECTL_PACKAGE)
        most = max(most, len(pids))  # the server forks for each command
        time.sleep(fleets.POLL_INTERVAL)
    if (most > 1) != expected:
        raise BenchFailed(f"the command server {'did not run' if expected else 'ran'} the deploy")


def _measure_tutti(
    fleet: Fleet, turn: int, *, health: bool, use_server: bool = True
) -> DeployTimes:
    name = f"bench{turn}" if use_server else f"direct{turn}"
    manifest = fleet.web(name, REPLICAS, health=health)
    watch = http_probe.BackgroundProbe(fleet.addresses, TIMEOUT)
    began = time.time()
    command = fleet.spawn("deploy", manifest, "--yes")
    if turn < WARM_UP:
        _check_server_use(fleet, command, expected=use_server)
    _, stderr = command.communicate(timeout=TIMEOUT)
    healthy = time.time()
    if command.returncode:
        raise BenchFailed(f"cannot deploy: {stderr}{fleet.lab.logs()}")
    answering = watch.last()
    moments = DeployTimes(
        accepted=hub_database.received_at(fleet.layout, f"deployment/{name}") - began,
        running=_last(fleets.started_at(fleet.containers(name))) - began,
        answering=answering - began,
        healthy=healthy - began,
    )
    fleet.remove(name)
    http_probe.wait_silent(fleet.addresses)
    return moments


def _measure_podman(fleet: Fleet, turn: int) -> DeployTimes:
    name = f"floor{turn}"
    watch = http_probe.BackgroundProbe(fleet.addresses, TIMEOUT)
    began = time.time()
    commands = podman_baseline.begin(fleet, name)
    answering = watch.last()
    podman_baseline.end(commands)
    running = _last(fleets.started_at(podman_baseline.containers(fleet)))
    podman_baseline.remove(fleet, name)
    http_probe.wait_silent(fleet.addresses)
    return DeployTimes(running=running - began, answering=answering - began)


def _measure_swarm(peer: Swarm, turn: int, *, health: bool) -> DeployTimes:
    name = f"bench{turn}"
    more = (*swarm.PUBLISH, *(swarm.HEALTH if health else ()))
    watch = http_probe.BackgroundProbe(peer.addresses, TIMEOUT)
    began = time.time()
    command = peer.spawn(*peer.create(name, REPLICAS, *more))
    answering = watch.last()
    if command.wait():
        raise BenchFailed("docker service create failed, see above")
    healthy = peer.wait_converged(name, REPLICAS)
    running = _last(peer.running_at())
    peer.remove(name)
    http_probe.wait_silent(peer.addresses)
    return DeployTimes(
        running=running - began, answering=answering - began, healthy=healthy - began
    )


def _last(times: list[float]) -> float:
    if len(times) != REPLICAS:
        raise BenchFailed(f"expected {REPLICAS} containers, found {len(times)}")
    return max(times)


def _report(turns: dict[str, list[DeployTimes]]) -> Report:
    ours = [each for each in turns[WITH_SERVER] if each.accepted is not None]
    since_accept = _measurement(
        "accepted by the hub to containers running",
        WITH_SERVER,
        [m.running - (m.accepted or 0.0) for m in ours],
    )
    figures = {
        (what, name): _measurement(label, name, values)
        for what, label in MILESTONES.items()
        for name, results in turns.items()
        if (values := [v for m in results if (v := getattr(m, what)) is not None])
    }
    bare, theirs = figures["running", "podman"], figures["running", "swarm"]
    mine, direct = figures["running", WITH_SERVER], figures["running", WITHOUT_SERVER]
    return Report(
        bench="deploy",
        figures=(since_accept, *figures.values()),
        targets=(
            measure.ratio("time to running, relative to Podman", mine, bare, PODMAN_AT_MOST),
            measure.ratio(
                "the same without the command server", direct, bare, PODMAN_WITHOUT_SERVER_AT_MOST
            ),
            measure.ratio(
                "accepted to running, relative to Podman", since_accept, bare, PODMAN_AT_MOST
            ),
            measure.ratio("time to running, relative to Swarm", mine, theirs, SWARM_AT_MOST),
        ),
        notes=(
            f"'{WITH_SERVER}' uses the command server and '{WITHOUT_SERVER}' does not",
            f"without it, time to running is {direct.median / theirs.median:.2f} times Swarm's",
        ),
    )


def _measurement(what: str, who: str, values: list[float]) -> Measurement:
    return Measurement(what=what, who=who, unit="s", values=tuple(values))


def _format_round(turns: dict[str, list[DeployTimes]]) -> str:
    return ", ".join(f"{name} {results[-1].running:.2f} s" for name, results in turns.items())
