"""Time a device's automatic rollback from a revision that fails its health check.

The clock starts at the device's `unhealthy` event, so the settings of the health check do not
matter. It stops when the previous revision responds on the published port.
"""

import argparse
from pathlib import Path

from tests.bench import fleet as fleets
from tests.bench import http_probe, measure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import labs, sites

LIMIT = 30.0
TIMEOUT = 120.0
ROLLOUT_FAILED_EXIT_CODE = 6
ROLLOUT = '[rollout]\nstrategy = "canary"\nhealthy_for = "2s"\non_failure = "rollback"\n'
RECOVERY = "unhealthy to first response of the previous revision"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=10)


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "1") as fleet:
        # A device drops repeated events, so each round needs its own deployment.
        seconds = tuple(_run_round(fleet, f"bench{number}") for number in range(args.rounds))
    recovery = Measurement(what=RECOVERY, who="tutti", unit="s", values=seconds)
    target = Target(what=f"{RECOVERY}, max", value=recovery.most, at_most=LIMIT, unit="s")
    return Report(bench="rollback", figures=(recovery,), targets=(target,))


def _run_round(fleet: Fleet, name: str) -> float:
    good = fleet.web(name, 1, health=True)
    fleet.edgectl("deploy", good, "--yes")
    bad = Path(good).read_text().replace("/web:1", "/web:bad") + ROLLOUT
    seconds = _time_rollback(fleet, fleet.lab.manifest(name, bad))
    fleet.remove(name)
    return seconds


def _time_rollback(fleet: Fleet, manifest: str) -> float:
    (address,) = fleet.addresses
    measure.wait_quiet()
    earlier = len(_failure_times(fleet))
    with fleet.spawn("deploy", manifest, "--yes") as deploy:
        http_probe.wait_silent([address], TIMEOUT)
        recovered_at = http_probe.wait_for_response(address, TIMEOUT)
        _, messages = deploy.communicate(timeout=TIMEOUT)
    if deploy.returncode != ROLLOUT_FAILED_EXIT_CODE:
        raise BenchFailed(f"deploy exited with {deploy.returncode}: {messages}")
    failed_at = labs.wait(lambda: _failure_times(fleet)[earlier:], "an `unhealthy` event")[0]
    if recovered_at < failed_at:
        raise BenchFailed("a request timed out before the update: use an idle machine")
    return recovered_at - failed_at


def _failure_times(fleet: Fleet) -> list[float]:
    events = sites.events_on_disk(fleet.lab, fleet.layout.nodes[0].name)
    return [event["at"] for event in events if event["kind"] == "unhealthy"]
