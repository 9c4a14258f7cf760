"""One run of a function, from a POST to its answer, beside bare calls of Podman's API.

Bare is create, start, wait and remove, over an open connection to the same service,
with the same image and limits: on Podman's own bridge, which the target is judged on,
and without any network, which nothing can be faster than. The function has a network,
removes the container of the run before, and is written down. All take turns.
"""

import argparse
import time
from contextlib import closing
from http.client import HTTPConnection

from edge.model import MIB
from node.containers.podman_api import PodmanApi, PodmanCall
from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Figure, Report, Target

PORT = 8095
AT_MOST, SECONDS_AT_MOST = 1.2, 0.5
PAUSE = 1.0  # seconds between two runs: a device holds its functions to that
WARM_UP = 2  # rounds not counted: the first ones make networks and fill caches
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


def options(parser: argparse.ArgumentParser) -> None:
    """Say how often."""
    parser.add_argument("--rounds", type=int, default=20)


def measured(chosen: argparse.Namespace) -> Report:
    """Let all take turns."""
    with fleets.fleet("--nodes", "1") as fleet:
        path = fleet.folder / "bench.toml"
        path.write_text(MANIFEST.format(image=fleet.image, port=PORT))
        fleet.edgectl("deploy", str(path), "--yes")
        fleet.pull()
        measure.wait_quiet()
        api = PodmanApi(f"unix://{fleet.layout.nodes[0].socket}")
        ours, theirs, least = [], [], []
        for _ in range(WARM_UP + chosen.rounds):
            time.sleep(PAUSE)
            ours.append(_post(fleet))
            time.sleep(PAUSE)
            theirs.append(_podman(api, fleet.image, "bridge"))
            time.sleep(PAUSE)
            least.append(_podman(api, fleet.image, "none"))
    mine = _figure("a run", "tutti", ours[WARM_UP:])
    bare = _figure("a run", "podman", theirs[WARM_UP:])
    floor = _figure("a run without a network", "podman", least[WARM_UP:])
    return Report(
        bench="jobs",
        figures=(mine, bare, floor),
        targets=(
            measure.ratio("a run, to the bare one", mine, bare, AT_MOST),
            Target(
                what="a message to the end of its run, median",
                value=mine.median,
                at_most=SECONDS_AT_MOST,
                unit="s",
            ),
        ),
    )


def _post(fleet: Fleet) -> float:
    """Return the seconds until a message was answered."""
    (address,) = fleet.addresses
    began = time.monotonic()
    with closing(HTTPConnection(address, PORT, timeout=30)) as connection:
        connection.request("POST", "/", b"hello")
        if connection.getresponse().read():
            raise BenchFailed("the function failed")
    return time.monotonic() - began


def _podman(api: PodmanApi, image: str, network: str) -> float:
    """Return the seconds of one container's whole life, made by hand."""
    spec = BARE | {"image": image, "netns": {"nsmode": network}}
    began = time.monotonic()
    made = api.call(PodmanCall("POST", "/containers/create", body=spec)).json()["Id"]
    api.call(PodmanCall("POST", f"/containers/{made}/start"))
    # Left alone, Podman looks for the end only four times a second.
    waiting = PodmanCall("POST", f"/containers/{made}/wait", query={"interval": "5ms"})
    if code := api.call(waiting).json():
        raise BenchFailed(f"the bare container ended with {code}")
    api.call(PodmanCall("DELETE", f"/containers/{made}"))
    return time.monotonic() - began


def _figure(what: str, who: str, values: list[float]) -> Figure:
    return Figure(what=what, who=who, unit="s", values=tuple(values))
