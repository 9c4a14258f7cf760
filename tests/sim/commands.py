"""A simulated fleet, and the real `edgectl` commands that tests run in it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.tools.ctl.actions import stops
from edge.tools.ctl.deploy.planning import next_revision
from edge.tools.ctl.output import toml
from edge.tools.sim.operator import DEPLOY_TIME
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation
from tests.sim.combined import edgectl
from tests.sim.combined.facts import Facts

SERVICE = {"image": "registry.example/app:1", "health": {"tcp": ":80", "every": "2s"}}
REPLICATED = SERVICE | {
    "volumes": ["data:/data"],
    "replicate": {"every": "10s", "failover_after": "5s"},
}
AVAILABLE = {"failover": "available"}
CRASH = {"env": {"SIM_FAULT": "crash"}}
ROLLOUT = {"healthy_for": "3s"}
DATA = SERVICE | {"volumes": ["data:/data"], "failover": "none"}


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[Simulation]:
    sites = getattr(request, "param", {"a": 3})
    simulation = Simulation(Scenario(seed=1, sites=sites, deployments={}, duration=0.0))
    with edgectl.workstation(simulation, Facts(simulation).record):
        yield simulation.run(DEPLOY_TIME)


def run(world: Simulation, line: str) -> int:
    process = edgectl.Process(world, line, lambda _: None)
    process.start()
    process.resume()
    while process.exit_code is None:
        world.run(world.kernel.now + 1.0)
    return process.exit_code


def run_later(world: Simulation, line: str, delay: float) -> None:
    process = edgectl.Process(world, line, lambda _: None)
    process.start()
    world.kernel.after(delay, process.resume)


def deploy(world: Simulation, workloads: dict, *options: str, **settings: object) -> int:
    text = toml.format_manifest({"name": "shop", "workload": workloads, **settings})
    Path("shop.toml").write_text(text)
    return run(world, " ".join(("deploy shop.toml --yes --timeout 60s", *options)))


def sign_without_default_rollout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `edgectl` sign as release 0.6.0 does, so that all devices get a revision at once."""
    monkeypatch.setattr(next_revision, "_skips_default_rollout", lambda *_: True)


def sign_stops_as_revisions(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `edgectl stop` act as it does while a device runs release 0.6.0."""
    monkeypatch.setattr(stops, "find_outdated", lambda *_: "n1")


def last_output(world) -> str:
    """Return what the last command printed."""
    outputs = [""]
    for entry in world.trace.lines:
        if entry.node == "ctl" and entry.kind == "output":
            outputs[-1] += f"{entry.text}\n"
        elif entry.node == "ctl" and entry.kind == "exit":
            outputs.append("")
    return outputs[-2]


def warnings(world) -> str:
    return "".join(each for each in last_output(world).splitlines() if "warning:" in each)


def write(workloads: dict, **settings: object) -> None:
    text = toml.format_manifest({"name": "shop", "workload": workloads, **settings})
    Path("shop.toml").write_text(text)
