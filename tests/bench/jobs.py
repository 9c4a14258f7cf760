"""Time one function run from POST to response, against direct Podman API calls.

The baseline creates, starts, waits for and removes a container over an open connection to the same
service, with the same image and limits. It runs once on Podman's bridge, which the target refers
to, and once without a network, as a lower bound. The function has a network, removes the previous
run's container and records the run on disk. The three alternate.
"""

import argparse
import time
from contextlib import closing
from http.client import HTTPConnection

from edge.model import MIB
from node.containers.podman_api import PodmanApi, PodmanRequest
from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target

PORT = 8095
LIMIT, SECONDS_AT_MOST = 1.2, 0.5
PAUSE = 1.0  # seconds between runs; a device limits its functions to this rate
WARM_UP = 2  # rounds that are discarded, because they create networks and fill caches
BARE = {
    "command": ["sh", "-c", "exit 0"],
    "init": True,
    "cap_drop": ["all"],
    "no_new_privileges": True,
    "log_configuration": {"driver": "k8s-file"},
    "resource_limits": {
        "pids": {"limit": 128},
        "memory": {"limit": 32 * MIB, "swap": 32 * MIB},
        "cpu": {"quota": 25_000, "period": 100_000},
    },
}
MANIFEST = """
name = "bench"

[workload.bench]
image = "{image}"
command = ["sh", "-c", "exit 0"]
resources = {{ memory = "32MiB", cpus = 0.25 }}
run = {{ http = {port} }}
ports = ["{port}:{port}"]
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=20)


def run_benchmark(args: argparse.Namespace) -> Report:
    with fleets.fleet("--nodes", "1") as fleet:
        path = fleet.folder / "bench.toml"
        path.write_text(MANIFEST.format(image=fleet.image, port=PORT))
        fleet.edgectl("deploy", str(path), "--yes")
        fleet.pull()
        measure.wait_quiet()
        api = PodmanApi(f"unix://{fleet.layout.nodes[0].socket}")
        ours, theirs, no_network = [], [], []
        for _ in range(WARM_UP + args.rounds):
            time.sleep(PAUSE)
            ours.append(_post(fleet))
            time.sleep(PAUSE)
            theirs.append(_podman(api, fleet.image, "bridge"))
            time.sleep(PAUSE)
            no_network.append(_podman(api, fleet.image, "none"))
    mine = _measurement("a run", "tutti", ours[WARM_UP:])
    bare = _measurement("a run", "podman", theirs[WARM_UP:])
    floor = _measurement("a run without a network", "podman", no_network[WARM_UP:])
    return Report(
        bench="jobs",
        figures=(mine, bare, floor),
        targets=(
            measure.ratio("a run vs. plain Podman", mine, bare, LIMIT),
            Target(
                what="message → run finished, median",
                value=mine.median,
                at_most=SECONDS_AT_MOST,
                unit="s",
            ),
        ),
    )


def _post(fleet: Fleet) -> float:
    """Post a message and return the seconds until the response."""
    (address,) = fleet.addresses
    began = time.monotonic()
    with closing(HTTPConnection(address, PORT, timeout=30)) as connection:
        connection.request("POST", "/", b"hello")
        if connection.getresponse().read():
            raise BenchFailed("the function failed")
    return time.monotonic() - began


def _podman(api: PodmanApi, image: str, network: str) -> float:
    """Return the seconds needed to create, run and remove one container through the API."""
    spec = BARE | {"image": image, "netns": {"nsmode": network}}
    began = time.monotonic()
    container_id = api.send_request(PodmanRequest("POST", "/containers/create", body=spec)).json()[
        "Id"
    ]
    api.send_request(PodmanRequest("POST", f"/containers/{container_id}/start"))
    # By default, Podman polls for the exit only four times a second.
    waiting = PodmanRequest("POST", f"/containers/{container_id}/wait", query={"interval": "5ms"})
    if code := api.send_request(waiting).json():
        raise BenchFailed(f"the bare container ended with {code}")
    api.send_request(PodmanRequest("DELETE", f"/containers/{container_id}"))
    return time.monotonic() - began


def _measurement(what: str, who: str, values: list[float]) -> Measurement:
    return Measurement(what=what, who=who, unit="s", values=tuple(values))
