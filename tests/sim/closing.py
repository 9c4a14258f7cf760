"""Helpers for simulated sites that are switched off outside their opening hours."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from edge.util.units import MINUTE
from tests.sim.commands import DATA, REPLICATED, ROLLOUT, SERVICE, last_output, run
from tests.sim.switching import output_json
from tests.sim.unattended.alerts import AlertReceiver

PER_SITE = {"every": "site"}
WEB = SERVICE | PER_SITE
FILES = DATA | PER_SITE | {"volumes": ["files:/files"]}
DB = REPLICATED | PER_SITE | {"failover": "available"}
NEW = {"image": "registry.example/app:2"}
one_site = pytest.mark.parametrize("world", [{"a": 2}], indirect=True, ids=[""])
three_sites = pytest.mark.parametrize("world", [{"a": 1, "b": 1, "c": 1}], indirect=True, ids=[""])
ROLLOUTS = {"default": {}, "waves": {"rollout": ROLLOUT | {"progress_deadline": "60s"}}}
ROLLOUTS["waves"]["rollout"] |= {"waves": ["1", "100%"], "waves_by": "site"}
any_rollout = pytest.mark.parametrize("settings", ROLLOUTS.values(), ids=ROLLOUTS)


class Pager:
    """Runs a simulation with the hub's alerts, and records their notifications."""

    def __init__(self, world: Simulation) -> None:
        self.world = world
        self.notified: list[str] = []
        self._site = SimpleNamespace(simulation=world, now=0.0)
        self.alerts = AlertReceiver(self._site, lambda e: self.notified.append(e.row.kind))

    def wait(self, minutes: float) -> None:
        for _ in range(round(minutes * 6)):
            self._site.now = self.world.run_for(10).kernel.now
            self.alerts.evaluate_if_due()


def set_hours(world: Simulation, sites: str, *, opens_in: int, closes_in: int = 0) -> None:
    """Close the sites from ``closes_in`` minutes after the current minute until ``opens_in``."""
    opening = datetime.fromtimestamp(world.hub.now + opens_in * MINUTE, UTC)
    lasts = 24 * 60 - opens_in + closes_in
    hours = f"--opens '{opening.minute} {opening.hour} * * *' --lasts {lasts}m --zone UTC"
    assert run(world, f"site hours '{sites}' {hours}") == ExitCode.OK, last_output(world)


def shut_down(world: Simulation, *names: str) -> None:
    for name in names:
        world.nodes[name].shut_down()
    world.run_for(60)


def states(world: Simulation) -> list[str]:
    return [each["state"] for each in output_json(world, "status")["devices"]]


def count_backups(world: Simulation) -> int:
    return sum(map(len, world.environment.backup_server.repositories.values()))
